//! Members of the shipped deployments return after damage.
