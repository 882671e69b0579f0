//! Builds a configuration from named settings, for the program `concord` and for `Concord::from_env`.
//!
//! ```text
//!   file, variables, flags ─▶ Layers: the last value of each setting ─▶ sections that exist ─▶ their fields ─▶ Values
//! ```
//!
//! `table` has one row for each setting. Not here: flags (`concord-cli`), and the rules for a valid
//! configuration (`config`).

mod log_filter;
mod raw;
mod shown;
mod values;
mod written;

mod environment;
mod table;

mod directory;
mod file;
mod layers;
mod listeners;
mod named_files;
mod peers;
mod s3;
mod sections;

pub(crate) use self::directory::of_directory;
pub use self::environment::variable_of;
pub use self::layers::{Layers, Sources};
pub use self::log_filter::expanded as expanded_log_filter;
pub use self::raw::Raw;
pub use self::table::{Setting, all};
pub use self::values::{LogFormat, LoggingConfig, Values};
