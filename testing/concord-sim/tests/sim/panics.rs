//! Panics inside tasks. A runtime catches them, but the run must fail.

use std::cell::{Cell, RefCell};
use std::sync::Once;

thread_local! {
    static PANICKED: RefCell<Option<String>> = const { RefCell::new(None) };
    static VIOLATED: RefCell<Option<String>> = const { RefCell::new(None) };
    static IS_EXPECTED: Cell<bool> = const { Cell::new(false) };
}

/// Sets whether panics of this thread are expected, because a bug is planted. They are then not printed.
#[cfg(concord_mutants)]
pub(crate) fn expect(is_expected: bool) {
    IS_EXPECTED.set(is_expected);
}

/// Records panics of this thread from now on. A run uses one thread.
pub(crate) fn watch() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICKED.with(|panicked| {
                panicked.borrow_mut().get_or_insert_with(|| panic.to_string());
            });
            if !IS_EXPECTED.get() {
                usual(panic);
            }
        }));
    });
    PANICKED.take();
    VIOLATED.take();
}

/// Reports a violation that was found inside a node.
pub(crate) fn violated(reason: String) {
    VIOLATED.set(Some(reason));
}

/// Returns an error if a task has panicked, or a violation was reported.
pub(crate) fn check() -> Result<(), String> {
    if let Some(violation) = VIOLATED.take() {
        return Err(violation);
    }
    match PANICKED.with(|panicked| panicked.borrow_mut().take()) {
        Some(panic) => Err(format!("a task panicked: {panic}")),
        None => Ok(()),
    }
}
