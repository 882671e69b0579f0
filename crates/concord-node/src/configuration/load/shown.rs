//! Turns the fields of a configuration back into the values of their settings.

use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::settings::Compaction;

use super::raw::{Choice, Raw};
use crate::configuration::config::Secret;

/// The type of a field that a setting names.
pub(super) trait Shown {
    /// Returns the value as a user would write it. `None`: the setting is not set.
    fn shown(&self) -> Option<Raw>;
}

macro_rules! shown {
    ($($($kind:ty)|+: $value:ident => $raw:expr;)*) => {
        $($(impl Shown for $kind {
            fn shown(&self) -> Option<Raw> {
                let $value = self;
                Some($raw)
            }
        })+)*
    };
}

shown! {
    bool: flag => Raw::Bool(*flag);
    u8 | u32 | i32 | u64 | usize | f64 | NodeId: number => Raw::Number(number.to_string());
    str | String | SocketAddrV4: text => Raw::Text(text.to_string());
    PathBuf: path => Raw::Text(path.to_string_lossy().into_owned());
    Duration: length => Raw::Text(concord_query::duration::format(*length));
    Secret: _secret => Raw::Text("(hidden)".to_owned());
}

impl<T: Shown> Shown for Option<T> {
    fn shown(&self) -> Option<Raw> {
        self.as_ref()?.shown()
    }
}

impl Shown for Vec<String> {
    fn shown(&self) -> Option<Raw> {
        (!self.is_empty()).then(|| Raw::List(self.clone()))
    }
}

impl<T: Choice> Shown for T {
    fn shown(&self) -> Option<Raw> {
        T::NAMES.iter().find(|(_, choice)| choice == self)?.0.shown()
    }
}

impl Shown for Compaction {
    fn shown(&self) -> Option<Raw> {
        match (self.keep_ms, self.keep_revisions) {
            (Some(millis), _) => Duration::from_millis(millis.get()).shown(),
            (None, Some(count)) => format!("{count} revisions").shown(),
            (None, None) => "all".shown(),
        }
    }
}
