//! Only for Concord's own build: programs use `concord-kv`. This package turns on the features that the tests need, so that
//! `cargo run` and the tests of any crate share each compiled crate (ADR 87).
//!
//! Nothing depends on the package, so it has no effect on `cargo install` or on a program that embeds Concord.
//! `cargo xtask deps` names the features that are missing in its manifest.
//!
//! Cargo requires a target, but never builds this one. A library would make every command compile all dependencies of the
//! package, and so all crates above the one that has changed.

fn main() {}
