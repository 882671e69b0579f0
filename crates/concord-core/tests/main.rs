//! The integration tests of this crate. They are one program, because each program takes seconds to compile and link.

#![cfg(test)]

mod codec;
mod store;
mod tree;
