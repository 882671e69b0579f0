//! The channel in which openraft's tasks publish their newest state.
//!
//! openraft's main task publishes its state in seven channels after every message, usually without anyone waiting.
//! The channel of tokio is made for many waiting tasks: each change takes a lock for each of eight groups of them. This
//! one has a single group, which costs a third of the instructions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use openraft::{OptionalSend, OptionalSync};
use openraft_rt::watch::{self, RecvError, SendError};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;
use tokio::task::coop::cooperative;

/// The kind of channel: see the module.
#[derive(Debug)]
pub struct Watch;

/// In [`Channel::version`], the bit that says that the last sender was dropped.
const ENDED: u64 = 1;
/// The lowest bit of the number of changes.
const CHANGE: u64 = 2;

#[derive(Debug)]
struct Channel<T> {
    value: RwLock<T>,
    /// The number of changes, which grows only under the write lock of the value, and [`ENDED`].
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    changed: Notify,
}

impl<T> Channel<T> {
    fn changes(&self) -> u64 {
        self.version.load(Ordering::Acquire) & !ENDED
    }
}

/// Publishes values.
#[derive(Debug)]
pub struct Sender<T>(Arc<Channel<T>>);

impl<T> Sender<T> {
    fn modify(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(CHANGE, Ordering::Release);
        drop(value);
        self.0.changed.notify_waiters();
        true
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.version.fetch_or(ENDED, Ordering::Release);
            self.0.changed.notify_waiters();
        }
    }
}

/// Reads the newest value, and waits for changes.
#[derive(Debug)]
pub struct Receiver<T> {
    channel: Arc<Channel<T>>,
    /// The number of changes that this receiver has seen.
    seen: u64,
}

impl<T> Receiver<T> {
    fn new(channel: &Arc<Channel<T>>) -> Self {
        channel.receivers.fetch_add(1, Ordering::Relaxed);
        Self {
            channel: Arc::clone(channel),
            seen: channel.changes(),
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        let mut clone = Self::new(&self.channel);
        clone.seen = self.seen;
        clone
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.channel.receivers.fetch_sub(1, Ordering::AcqRel);
    }
}

impl watch::Watch for Watch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let channel = Arc::new(Channel {
            value: RwLock::new(init),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed: Notify::new(),
        });
        let receiver = Receiver::new(&channel);
        (Sender(channel), receiver)
    }
}

impl<T: OptionalSend + OptionalSync> watch::WatchSender<Watch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Acquire) == 0 {
            return Err(SendError(value));
        }
        // The old value is dropped after the lock.
        let mut value = value;
        self.modify(|current| {
            std::mem::swap(current, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        self.modify(modify)
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0)
    }
}

impl<T: OptionalSend + OptionalSync> watch::WatchReceiver<Watch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        cooperative(async {
            loop {
                // It ends with the first notification after this line, also with one before the first poll.
                let notified = self.channel.changed.notified();
                let version = self.channel.version.load(Ordering::Acquire);
                if version & !ENDED != self.seen {
                    self.seen = version & !ENDED;
                    return Ok(());
                }
                if version & ENDED != 0 {
                    return Err(RecvError(()));
                }
                notified.await;
            }
        })
        .await
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.channel.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.channel.value.read();
        self.seen = self.channel.changes();
        value
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures::FutureExt as _;
    use openraft_rt::watch::{Watch as _, WatchReceiver as _, WatchSender as _};

    use super::*;

    #[test]
    fn a_receiver_sees_each_newest_value_once() {
        let (sender, mut receiver) = Watch::channel(1);
        assert!(
            receiver.changed().now_or_never().is_none(),
            "the first value is seen"
        );
        sender.send(2).expect("there is a receiver");
        sender.send(3).expect("there is a receiver");
        let mut other = receiver.clone();
        assert!(receiver.changed().now_or_never().expect("a change").is_ok());
        assert_eq!(*receiver.borrow_watched(), 3);
        assert!(receiver.changed().now_or_never().is_none());
        assert_eq!(*other.borrow_and_update(), 3);
        assert!(
            other.changed().now_or_never().is_none(),
            "the value was marked as seen"
        );
        assert!(sender.subscribe().changed().now_or_never().is_none());
    }

    #[test]
    fn a_value_that_was_not_modified_wakes_nobody() {
        let (sender, mut receiver) = Watch::channel(1);
        assert!(!sender.send_if_greater(1));
        assert!(receiver.changed().now_or_never().is_none());
        assert!(sender.send_if_greater(2));
        assert!(receiver.changed().now_or_never().is_some());
        assert_eq!(*sender.borrow_watched(), 2);
    }

    #[test]
    fn the_channel_ends_with_its_last_sender_after_the_last_change() {
        let (sender, mut receiver) = Watch::channel(1);
        let other = sender.clone();
        drop(sender);
        assert!(receiver.changed().now_or_never().is_none());
        other.send(2).expect("there is a receiver");
        drop(other);
        assert!(receiver.changed().now_or_never().expect("a change").is_ok());
        assert!(receiver.changed().now_or_never().expect("the end").is_err());
        assert_eq!(*receiver.borrow_watched(), 2);
    }

    #[test]
    fn a_value_without_a_receiver_comes_back() {
        let (sender, receiver) = Watch::channel(1);
        drop(receiver);
        assert_eq!(sender.send(2), Err(SendError(2)));
        let mut receiver = sender.subscribe();
        sender.send(3).expect("there is a receiver");
        assert!(receiver.changed().now_or_never().is_some());
    }

    #[test]
    fn a_waiting_thread_misses_no_change() {
        const LAST: u32 = 20_000;
        let (sender, receiver) = Watch::channel(0);
        thread::scope(|scope| {
            for _ in 0..2 {
                let mut receiver = receiver.clone();
                scope.spawn(move || {
                    let runtime = tokio::runtime::Builder::new_current_thread().build();
                    runtime.expect("a runtime").block_on(async {
                        assert_eq!(receiver.wait_until_ge(&LAST).await, Ok(LAST));
                        while receiver.changed().await.is_ok() {}
                    });
                    assert_eq!(*receiver.borrow_watched(), LAST);
                });
            }
            for value in 1..=LAST {
                sender.send(value).expect("there are receivers");
            }
            drop(sender);
        });
    }
}
