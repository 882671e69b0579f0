//! The id of a tenant as the rows of a list share it. A `String` in each row would make a list up to a quarter slower.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Serialize, Serializer};

/// The id of the tenant of a row or an event. It dereferences to `str`, compares with text, and is cheap to clone.
/// `to_string()` or `into()` gives a `String`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantName(Arc<str>);

impl TenantName {
    pub(super) fn new(id: &str) -> Self {
        Self(id.into())
    }

    /// Returns the name for `id`. It shares its text with `last` if that is the same tenant, and otherwise replaces `last`.
    #[inline]
    pub(super) fn after(last: &mut Option<Self>, id: &str) -> Self {
        match last {
            Some(name) if *name == id => name.clone(),
            Some(_) | None => last.insert(Self::new(id)).clone(),
        }
    }

    /// Returns the id.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Deref for TenantName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for TenantName {
    fn as_ref(&self) -> &str {
        self
    }
}

impl Borrow<str> for TenantName {
    fn borrow(&self) -> &str {
        self
    }
}

impl From<TenantName> for String {
    fn from(name: TenantName) -> Self {
        name.as_str().to_owned()
    }
}

macro_rules! compares_with {
    ($($text:ty),+) => {$(
        impl PartialEq<$text> for TenantName {
            #[inline]
            fn eq(&self, text: &$text) -> bool {
                self.as_str() == AsRef::<str>::as_ref(text)
            }
        }

        impl PartialEq<TenantName> for $text {
            fn eq(&self, name: &TenantName) -> bool {
                name == self
            }
        }
    )+};
}
compares_with!(str, &str, String);

impl fmt::Display for TenantName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

impl fmt::Debug for TenantName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl Serialize for TenantName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}
