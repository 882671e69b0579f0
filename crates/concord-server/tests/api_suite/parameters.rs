//! Parameters of expressions, and indexes of JSON text.
