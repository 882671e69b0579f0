//! Commands that deliver settings to a program: `run` as variables, and `mirror` as a file.
//!
//! Both read all prefixes at one revision (`source`), and refuse what is obviously wrong. No message contains a value.
//! `mirror` also delivers the instances of a service (`service`).

mod cache;
mod cost;
mod file;
mod follow;
mod format;
mod mirror;
mod reload;
mod run;
mod service;
mod setting;
mod source;
mod tree;
mod validate;
mod variables;
mod yaml;

pub(crate) use self::mirror::mirror;
pub(crate) use self::run::run;
