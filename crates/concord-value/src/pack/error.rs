//! The error of a write. It collects the path of its field while it returns, so a successful write tracks none.

use std::fmt::{self, Display};

use concord_core::document::DocumentError;
use concord_core::limits::DOCUMENT_DEPTH_MAX;

use super::Rules;
use crate::UnfitValue;

/// Boxed, so that the result of each step fits a register.
#[derive(Debug)]
pub(super) struct Misfit(Box<Cause>);

#[derive(Debug)]
struct Cause {
    /// `None` if a path would not help.
    path: Option<String>,
    reason: String,
}

impl Misfit {
    pub(super) fn too_deep(rules: Rules) -> Self {
        let reason = match rules {
            Rules::Json => DocumentError::TooDeep.to_string(),
            Rules::Row => format!("a row must have fewer than {DOCUMENT_DEPTH_MAX} levels"),
        };
        Self(Box::new(Cause { path: None, reason }))
    }

    pub(super) fn too_large() -> Self {
        serde::ser::Error::custom("number out of range: an integer must fit 64 bits")
    }

    pub(super) fn in_field(self, name: &[u8]) -> Self {
        self.within(&format!(".{}", String::from_utf8_lossy(name)))
    }

    pub(super) fn in_item(self, place: usize) -> Self {
        self.within(&format!("[{place}]"))
    }

    pub(super) fn in_variant(self, variant: Option<&str>) -> Self {
        variant.map(str::as_bytes).into_iter().fold(self, Self::in_field)
    }

    fn within(mut self, step: &str) -> Self {
        if let Some(path) = &mut self.0.path {
            path.insert_str(0, step);
        }
        self
    }
}

impl serde::ser::Error for Misfit {
    #[cold]
    fn custom<T: Display>(reason: T) -> Self {
        Self(Box::new(Cause {
            path: Some(String::new()),
            reason: reason.to_string(),
        }))
    }
}

impl Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(path) = self.0.path.as_deref().filter(|path| !path.is_empty()) {
            write!(f, "{}: ", path.strip_prefix('.').unwrap_or(path))?;
        }
        f.write_str(&self.0.reason)
    }
}

impl std::error::Error for Misfit {}

impl From<Misfit> for UnfitValue {
    fn from(error: Misfit) -> Self {
        Self::new(error.to_string())
    }
}
