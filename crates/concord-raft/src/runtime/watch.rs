//! The channel in which openraft's tasks publish their newest state.
//!
//! openraft's main task publishes its state in seven channels after every message, usually without anyone waiting.
//! The channel of tokio is made for many waiting tasks: each change takes a lock for each of eight groups of them. This
//! one has a single list of wakers, so a change that nobody waits for only finds it empty.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use openraft::{OptionalSend, OptionalSync};
use openraft_rt::watch::{self, RecvError, SendError};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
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
    waiting: Mutex<Waiting>,
}

/// The receivers that wait for a change.
#[derive(Debug, Default)]
struct Waiting {
    /// The waker of each, with the number of its wait.
    wakers: Vec<(u64, Waker)>,
    waits: u64,
}

impl Waiting {
    fn remove(&mut self, number: u64) -> Option<Waker> {
        let position = self.wakers.iter().position(|(found, _)| *found == number)?;
        Some(self.wakers.remove(position).1)
    }
}

/// One wait for a change. It leaves no waker behind when it is dropped.
struct Wait<'a> {
    waiting: &'a Mutex<Waiting>,
    number: Option<u64>,
}

impl Wait<'_> {
    fn register(&mut self, waker: &Waker) {
        let mut waiting = self.waiting.lock();
        let is_current =
            |(number, known): &(u64, Waker)| Some(*number) == self.number && known.will_wake(waker);
        if waiting.wakers.iter().any(is_current) {
            return;
        }
        waiting.waits += 1;
        let number = waiting.waits;
        let replaced = self.number.replace(number).and_then(|old| waiting.remove(old));
        waiting.wakers.push((number, waker.clone()));
        // Wakers are dropped and woken outside the lock, because that may run any code.
        drop(waiting);
        drop(replaced);
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        drop(self.number.and_then(|number| self.waiting.lock().remove(number)));
    }
}

impl<T> Channel<T> {
    fn changes(&self) -> u64 {
        self.version.load(Ordering::Acquire) & !ENDED
    }

    /// Wakes all that wait. The version must have changed before.
    fn notify(&self) {
        let mut waiting = self.waiting.lock();
        if waiting.wakers.is_empty() {
            return;
        }
        let wakers = std::mem::take(&mut waiting.wakers);
        drop(waiting);
        for (_, waker) in wakers {
            waker.wake();
        }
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
        self.0.notify();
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
            self.0.notify();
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
            waiting: Mutex::default(),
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
        let Self { channel, seen } = self;
        let mut wait = Wait {
            waiting: &channel.waiting,
            number: None,
        };
        cooperative(poll_fn(|context| {
            if channel.version.load(Ordering::Acquire) == *seen {
                wait.register(context.waker());
            }
            // A change that this does not see takes the lock after the registration, and finds the waker.
            let version = channel.version.load(Ordering::Acquire);
            if version & !ENDED != *seen {
                *seen = version & !ENDED;
                Poll::Ready(Ok(()))
            } else if version & ENDED != 0 {
                Poll::Ready(Err(RecvError(())))
            } else {
                Poll::Pending
            }
        }))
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
    fn a_wait_has_one_waker_and_none_after_its_end() {
        let (sender, mut receiver) = Watch::channel(1);
        let wakers = || sender.0.waiting.lock().wakers.len();
        let mut changed = Box::pin(receiver.changed());
        let other = Waker::from(Arc::new(crate::tasks::Signal::default()));
        for waker in [Waker::noop(), &other, &other] {
            let context = &mut std::task::Context::from_waker(waker);
            assert!(changed.poll_unpin(context).is_pending());
            assert_eq!(wakers(), 1);
        }
        drop(changed);
        assert_eq!(wakers(), 0);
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
