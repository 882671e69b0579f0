//! The queue between callers and the task that serves them: the proposer, or the task behind reads.
//!
//! An ordinary channel would wake the task for each request. Here the task sets how many items it waits for. While it
//! waits for consensus and needs no more requests, callers only push. The task then takes all of them when another event
//! wakes it.

use std::sync::Arc;
use std::task::{Wake, Waker};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Creates both ends. The queue itself is unbounded; the senders must limit its content.
pub(crate) fn inbox<T>() -> (Sender<T>, Receiver<T>) {
    let shared = Arc::new(Shared {
        state: Mutex::new(State {
            items: Vec::new(),
            wake_at: 1,
            is_urgent: false,
            has_quiet: false,
            is_open: true,
        }),
        wake: Notify::new(),
    });
    let end = SenderEnd(Arc::clone(&shared));
    (Sender(Arc::new(end)), Receiver(shared))
}

struct Shared<T> {
    state: Mutex<State<T>>,
    wake: Notify,
}

struct State<T> {
    items: Vec<T>,
    /// The number of items at which the receiver is woken.
    wake_at: usize,
    /// Whether an item cannot wait for others.
    is_urgent: bool,
    /// Whether an item has not woken the receiver, although it may have been due.
    has_quiet: bool,
    /// Whether both ends still exist.
    is_open: bool,
}

/// The end for callers.
pub(crate) struct Sender<T>(Arc<SenderEnd<T>>);

/// Closes the queue when the last clone of the sender is dropped.
struct SenderEnd<T>(Arc<Shared<T>>);

/// The end for the task.
pub(crate) struct Receiver<T>(Arc<Shared<T>>);

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Sender<T> {
    /// Adds an item. Returns it as `Err` if the receiver is closed.
    pub(crate) fn send(&self, item: T) -> Result<(), T> {
        self.push(item, false)
    }

    /// Like [`Sender::send`], but wakes the receiver whatever number of items it waits for.
    pub(crate) fn send_urgent(&self, item: T) -> Result<(), T> {
        self.push(item, true)
    }

    /// Like [`Sender::send`], but only the next item or [`Sender::waker`] wakes the receiver.
    pub(crate) fn send_quietly(&self, item: T) -> Result<(), T> {
        let mut state = self.0.0.state.lock();
        if !state.is_open {
            return Err(item);
        }
        state.items.push(item);
        state.has_quiet = true;
        Ok(())
    }

    /// Returns a waker that wakes the receiver if an item was sent quietly.
    pub(crate) fn waker(&self) -> Waker
    where
        T: Send + 'static,
    {
        Waker::from(Arc::clone(&self.0.0))
    }

    fn push(&self, item: T, is_urgent: bool) -> Result<(), T> {
        let SenderEnd(shared) = &*self.0;
        let mut state = shared.state.lock();
        if !state.is_open {
            return Err(item);
        }
        state.items.push(item);
        state.is_urgent |= is_urgent;
        let is_due = std::mem::take(&mut state.has_quiet) || is_urgent || state.items.len() == state.wake_at;
        drop(state);
        if is_due {
            shared.wake.notify_one();
        }
        Ok(())
    }
}

impl<T> Wake for Shared<T> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let has_quiet = std::mem::take(&mut self.state.lock().has_quiet);
        if has_quiet {
            self.wake.notify_one();
        }
    }
}

impl<T> Drop for SenderEnd<T> {
    fn drop(&mut self) {
        self.0.state.lock().is_open = false;
        self.0.wake.notify_one();
    }
}

impl<T> Receiver<T> {
    /// Waits until the queue holds `count` items, or an urgent one. Returns `false` when all senders are gone.
    ///
    /// Cancel safe. After a cancelled call, the next one may wake once without need.
    pub(crate) async fn wait(&self, count: usize) -> bool {
        loop {
            {
                let mut state = self.0.state.lock();
                if !state.is_open {
                    return false;
                }
                if state.is_urgent || state.items.len() >= count {
                    return true;
                }
                state.wake_at = count;
            }
            // `Notify` stores a permit, so a wake-up before this is polled is not lost.
            self.0.wake.notified().await;
        }
    }

    /// Moves all items to the end of `taken`, oldest first.
    pub(crate) fn take(&self, taken: &mut Vec<T>) {
        let mut state = self.0.state.lock();
        state.is_urgent = false;
        if taken.is_empty() {
            std::mem::swap(&mut state.items, taken);
        } else {
            taken.append(&mut state.items);
        }
    }

    /// Closes the queue for new items.
    pub(crate) fn close(&self) {
        self.0.state.lock().is_open = false;
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.close();
        // Items are dropped outside the lock, because dropping one may wake a caller that waits for its answer.
        let mut items = Vec::new();
        self.take(&mut items);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn the_receiver_is_woken_at_the_count_it_waits_for() {
        let (sender, receiver) = inbox();
        for n in 0..2 {
            assert!(receiver.wait(3).now_or_never().is_none());
            sender.send(n).unwrap();
        }
        sender.send(2).unwrap();
        assert_eq!(receiver.wait(3).now_or_never(), Some(true));
        let mut taken = vec![9];
        receiver.take(&mut taken);
        assert_eq!(taken, [9, 0, 1, 2]);
        assert!(receiver.wait(1).now_or_never().is_none());
    }

    #[test]
    fn an_urgent_item_wakes_the_receiver_once() {
        let (sender, receiver) = inbox();
        sender.send_urgent(1).unwrap();
        assert_eq!(receiver.wait(usize::MAX).now_or_never(), Some(true));
        receiver.take(&mut Vec::new());
        sender.send(2).unwrap();
        assert!(receiver.wait(usize::MAX).now_or_never().is_none());
    }

    #[tokio::test]
    async fn a_waiting_receiver_learns_of_items_and_of_the_last_sender() {
        let (sender, receiver) = inbox();
        let other = sender.clone();
        let waiting = tokio::spawn(async move {
            let found = receiver.wait(2).await;
            let mut taken = Vec::new();
            receiver.take(&mut taken);
            (found, taken, receiver.wait(1).await)
        });
        tokio::task::yield_now().await;
        sender.send(1).unwrap();
        other.send(2).unwrap();
        tokio::task::yield_now().await;
        drop((sender, other));
        assert_eq!(waiting.await.unwrap(), (true, vec![1, 2], false));
    }

    #[test]
    fn items_are_dropped_with_the_receiver() {
        let (sender, receiver) = inbox();
        let item = Arc::new(());
        sender.send(Arc::clone(&item)).unwrap();
        drop(receiver);
        assert_eq!(Arc::strong_count(&item), 1);
        assert!(sender.send(item).is_err());
    }
}
