//! Mutants: bugs that systems like this one have had. The simulator plants them into this crate and those above it,
//! to prove that its checks find them.
//!
//! A mutant is a condition in the code that it breaks: the macro `mutant!` with its name. It can only be true in builds
//! with `--cfg concord_mutants`, which `cargo xtask sim` makes. In all other builds it is the constant `false`, so neither
//! the bug nor its name is compiled. This is not a feature, because any crate of a program could switch a feature on.
//!
//! `testing/concord-sim/tests/sim/mutants/table.rs` describes each mutant.

#[cfg(all(concord_mutants, not(debug_assertions)))]
compile_error!("mutants are only for tests: a release must not be built with `--cfg concord_mutants`");

/// Returns whether the simulator has planted the mutant of this name.
#[cfg(concord_mutants)]
#[macro_export]
macro_rules! mutant {
    ($name:literal) => {
        $crate::mutants::is_planted($name)
    };
}
/// Returns whether the simulator has planted the mutant of this name.
#[cfg(not(concord_mutants))]
#[macro_export]
macro_rules! mutant {
    ($name:literal) => {
        false
    };
}
pub(crate) use mutant;

#[cfg(concord_mutants)]
mod planted {
    extern crate std;

    use core::cell::Cell;

    std::thread_local! {
        /// The name of the planted mutant; empty if there is none. A simulation uses one thread.
        static PLANTED: Cell<&'static str> = const { Cell::new("") };
    }

    /// Plants a mutant into all code that this thread runs from now on. An empty name removes it.
    pub fn plant(name: &'static str) {
        PLANTED.set(name);
    }

    /// Returns whether this mutant is planted.
    pub fn is_planted(name: &'static str) -> bool {
        PLANTED.get() == name
    }
}
#[cfg(concord_mutants)]
pub use planted::{is_planted, plant};
