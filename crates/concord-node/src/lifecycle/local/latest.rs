//! A value that can be replaced while others hold references to it.

use std::sync::OnceLock;

/// The latest of a few values. The earlier ones stay until this is dropped, so a reader needs neither a lock nor a count.
#[derive(Debug)]
pub(crate) struct Latest<T> {
    value: T,
    next: OnceLock<Box<Self>>,
}

impl<T> Latest<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self {
            value,
            next: OnceLock::new(),
        }
    }

    #[inline]
    fn last(&self) -> &Self {
        let mut last = self;
        while let Some(next) = last.next.get() {
            last = next;
        }
        last
    }

    #[inline]
    pub(crate) fn get(&self) -> &T {
        &self.last().value
    }

    pub(crate) fn replace(&self, value: T) {
        let mut new = Box::new(Self::new(value));
        while let Err(again) = self.last().next.set(new) {
            new = again;
        }
    }
}
