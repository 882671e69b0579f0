//! Converts unfit values to errors of operations.

use concord_core::error::{Error, ErrorKind};

use crate::UnfitValue;

impl From<UnfitValue> for Error {
    fn from(error: UnfitValue) -> Self {
        Self::new(ErrorKind::InvalidValue, error.to_string())
    }
}
