//! Internal to Concord: use `concord-kv` or `concord-handle` instead. Reads text files, values of
//! settings and secrets as people save them, by one rule. It does not know what a setting or a record means.
//!
//! `docs/reference/config.md` states the rule for users.

pub mod limits;
pub mod text;

mod os;
pub mod path;
pub mod secret;
pub mod size;
pub mod value;
pub mod variable;
