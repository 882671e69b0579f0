//! The table of all settings. Files, variables, `Concord::from_env`, `config show` and the manual all use it.
//!
//! ```text
//!   "name": parser => (path.to?.field), "description";
//! ```
//!
//! The parser is a method of [`Raw`]. The path starts at [`Values`], and `?` follows a section that may be absent.
//! `shown if FUNCTION,` before the description hides a value that has no effect. `shown as FUNCTION,` replaces how the
//! field is shown. A row without a field is read by `sections`, because it decides together with other settings.
//!
//! The description is Markdown, and names no default: the manual has a column for that. If `Values::with_default_of`
//! does not have the default, describe it in `config/reference/defaults.rs` of `concord-cli`.

use super::raw::Raw;
use super::values::Values;

/// Follows the path of a row to its field, with `as_ref` or `as_mut` at each optional section.
macro_rules! field {
    ($access:ident, $at:expr,) => { $at };
    ($access:ident, $at:expr, ? $($rest:tt)*) => { field!($access, $at.$access()?, $($rest)*) };
    ($access:ident, $at:expr, . $name:ident $($rest:tt)*) => { field!($access, $at.$name, $($rest)*) };
}

macro_rules! rows {
    ($($key:literal: $parser:ident $(<$choice:ty>)? $(=> ($($path:tt)+))?,
        $(shown $how:tt $shown:expr,)? $about:literal;)*) => {
        pub(super) static ROWS: &[super::Setting] = &[$(super::Setting {
            key: $key,
            about: $about,
            check: |raw| raw.$parser $(::<$choice>)? ().map(drop),
            store: rows!(@store Raw::$parser $(::<$choice>)?, $($($path)+)?),
            show: rows!(@show ($($($path)+)?) $($how $shown)?),
        }),*];
    };
    (@store $parser:expr,) => { |_, _| None };
    (@store $parser:expr, $($path:tt)+) => {
        |values, raw| {
            field!(as_mut, values, . $($path)+) = $parser(raw).ok()?.into();
            Some(())
        }
    };
    (@show ()) => { |_| None };
    (@show $path:tt as $shown:expr) => { $shown };
    (@show ($($path:tt)+) $(if $has_effect:expr)?) => {
        |values| {
            $(let has_effect: fn(&Values) -> bool = $has_effect;
            has_effect(values).then_some(())?;)?
            field!(as_ref, values, . $($path)+).shown()
        }
    };
}

mod clients;
mod operation;
mod peers;

/// One setting.
#[derive(Debug)]
pub struct Setting {
    /// The name of the setting, with dots.
    pub key: &'static str,
    /// The description of the setting.
    pub about: &'static str,
    /// Parses a value. The error text continues the name of the setting.
    pub(super) check: fn(&Raw) -> Result<(), String>,
    /// Writes a checked value to its field. `None`: the row has no field, or its section is absent.
    pub(super) store: fn(&mut Values, &Raw) -> Option<()>,
    show: fn(&Values) -> Option<Raw>,
}

impl Setting {
    /// Returns the value of this setting, with a placeholder for a secret. `None`: not set, and without a default.
    pub fn value(&self, values: &Values) -> Option<Raw> {
        (self.show)(values)
    }

    /// Returns whether only the program `concord` has this setting: it concerns a listener for clients, or the log.
    pub fn is_of_program(&self) -> bool {
        let section = self.key.split('.').next();
        matches!(section, Some("http" | "etcd" | "metrics"))
            || matches!(
                self.key,
                "auth.certificates" | "logging.format" | "logging.filter"
            )
    }
}

/// Returns all settings, in the order of the manual.
pub fn all() -> impl Iterator<Item = &'static Setting> {
    [clients::ROWS, peers::ROWS, operation::ROWS]
        .into_iter()
        .flatten()
}

pub(super) fn find(key: &str) -> Option<&'static Setting> {
    all().find(|setting| setting.key == key)
}
