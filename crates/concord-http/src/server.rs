//! The listeners, and the steps that every request passes before its route.

pub(crate) mod authenticate;
pub(crate) mod browsers;
pub(crate) mod cors;
pub(crate) mod gateway;
pub(crate) mod http1_errors;
pub(crate) mod intake;
pub(crate) mod interface;
pub(crate) mod listener;
pub(crate) mod pipeline;
pub(crate) mod rate;
pub(crate) mod serve;
pub(crate) mod socket;
pub(crate) mod traced;
