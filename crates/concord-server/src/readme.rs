//! Compiles the programs in the README and in the embedding guide: each code block is a doctest.
#![doc = include_str!("../../../README.md")]
#![doc = include_str!("../../../docs/guide/embedding.md")]
