//! The commands, in groups. `args` defines their flags, and `run` chooses one.

pub(crate) mod access;
pub(crate) mod cluster;
pub(crate) mod data;
pub(crate) mod files;
pub(crate) mod recipes;
pub(crate) mod settings;

pub(crate) mod options;
