//! Only for Concord's own build: programs use `concord-kv`. Turns on the features that the tests need, so that
//! `cargo run` and the tests share each compiled crate.
//!
//! This crate has no code. It is a default member of the workspace, and nothing depends on it. So it has no effect on
//! `cargo install`, on `--package concord-server`, or on a program that embeds Concord. `cargo xtask deps` names the
//! features that are missing here.
