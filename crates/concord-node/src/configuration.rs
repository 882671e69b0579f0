//! The settings of a node: their types, their sources, their validation, and the certificates that they name.
//!
//! `config` has the types that a program fills. `load` fills them from files and variables. `settings` has the parts that
//! other modules read.

pub mod certificates;
pub mod config;
pub mod load;
pub(crate) mod settings;
