//! A watch channel with a deterministic wakeup order.
//!
//! tokio's `watch` wakes receivers in a random order that a seed cannot reproduce. This channel
//! wakes them in the order they started waiting.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::sync::Mutex;

/// The sending half of a watch channel. Dropping it closes the channel.
pub(crate) struct Sender<T>(Arc<Shared<T>>);

/// The receiving half of a watch channel, which observes the latest value.
pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    /// The version of the last value marked as seen.
    seen_version: u64,
}

struct Shared<T> {
    state: Mutex<State<T>>,
    changed: Notify,
}

struct State<T> {
    value: T,
    /// The number of times the channel's value has been replaced. Receivers use it to detect
    /// changes.
    version: u64,
    is_closed: bool,
}

/// The error returned when the sender has been dropped.
#[derive(Debug)]
pub(crate) struct Closed;

pub(crate) fn channel<T: Clone>(value: T) -> (Sender<T>, Receiver<T>) {
    let state = State {
        value,
        version: 0,
        is_closed: false,
    };
    let sender = Sender(Arc::new(Shared {
        state: Mutex::new(state),
        changed: Notify::new(),
    }));

    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T: Clone> Sender<T> {
    pub(crate) fn get(&self) -> T {
        self.0.state.lock().value.clone()
    }

    /// Stores `value`, notifies the receivers, and returns the previous value.
    pub(crate) fn replace(&self, value: T) -> T {
        let previous = {
            let mut state = self.0.state.lock();
            state.version += 1;
            std::mem::replace(&mut state.value, value)
        };
        self.0.changed.notify_waiters();

        previous
    }

    /// Creates a receiver that has already seen the current value.
    pub(crate) fn subscribe(&self) -> Receiver<T> {
        Receiver {
            seen_version: self.0.state.lock().version,
            shared: Arc::clone(&self.0),
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.changed.notify_waiters();
    }
}

impl<T: Clone> Receiver<T> {
    pub(crate) fn get(&self) -> T {
        self.shared.state.lock().value.clone()
    }

    /// Returns the current value and marks it as seen, so that `changed` waits for a newer one.
    pub(crate) fn get_and_mark_seen(&mut self) -> T {
        let state = self.shared.state.lock();
        self.seen_version = state.version;
        state.value.clone()
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.shared.state.lock().version != self.seen_version
    }

    /// Waits for a value that this receiver has not seen. Cancel safe.
    pub(crate) async fn changed(&mut self) -> Result<(), Closed> {
        let seen_version = self.seen_version;
        self.wait_until(|state| state.version != seen_version).await
    }

    /// Waits until the value satisfies `predicate`.
    pub(crate) async fn wait_for(&mut self, predicate: impl Fn(&T) -> bool) -> Result<(), Closed> {
        self.wait_until(|state| predicate(&state.value)).await
    }

    async fn wait_until(&mut self, predicate: impl Fn(&State<T>) -> bool) -> Result<(), Closed> {
        loop {
            // Register before checking the predicate, to avoid a lost wakeup.
            let changed = self.shared.changed.notified();
            {
                let state = self.shared.state.lock();
                if predicate(&state) {
                    self.seen_version = state.version;
                    return Ok(());
                }

                if state.is_closed {
                    return Err(Closed);
                }
            }

            changed.await;
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            seen_version: self.seen_version,
        }
    }
}

#[cfg(all(test, not(greenroom_loom)))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn receivers_wake_in_fifo_order_and_see_the_last_value() {
        let (sender, receiver) = channel(0);
        let woken = Arc::new(Mutex::new(Vec::new()));
        let waiters = (0..32).map(|index| {
            let mut receiver = receiver.clone();
            let woken = Arc::clone(&woken);
            tokio::spawn(async move {
                while receiver.changed().await.is_ok() {
                    woken.lock().push((index, receiver.get()));
                }
            })
        });

        let waiters: Vec<_> = waiters.collect();
        tokio::task::yield_now().await;
        sender.replace(1);
        assert_eq!(sender.replace(2), 1);

        drop(sender);
        for task in waiters {
            task.await.expect("receiver tasks do not panic");
        }

        let expected: Vec<_> = (0..32).map(|index| (index, 2)).collect();
        assert_eq!(*woken.lock(), expected);
    }
}
