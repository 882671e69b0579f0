//! The commands of the reference.
