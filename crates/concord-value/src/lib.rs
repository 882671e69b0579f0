//! Internal to Concord: use `concord-kv` or `concord-handle` instead. Converts values between Rust
//! types, documents and JSON.
//!
//! An embedded node and a client of a running server accept and return the same values.

mod conversions;
mod convert;
mod json;
mod pack;
#[doc(hidden)]
pub mod row;
mod tree;
mod typed;

pub use self::convert::{IntoValue, UnfitValue};
pub use self::json::{InvalidJson, JsonDocument, document_from_json, document_from_value, document_to_json};
#[doc(hidden)]
pub use self::json::{PackedJson, packed_from_json};
#[doc(hidden)]
pub use self::tree::read_tree;
#[doc(hidden)]
pub use self::typed::read_stored;
pub use self::typed::{Doc, ToDoc, read_text};
