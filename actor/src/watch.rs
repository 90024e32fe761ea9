//! A value that changes, and those who wait for that.
//!
//! As tokio's `watch`, which wakes them in an order that it draws by itself, so that no seed gives
//! it again. Here it is the order in which they began to wait.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::sync::Mutex;

/// Changes the value. When it is dropped, no further change is waited for.
pub(crate) struct Sender<T>(Arc<Shared<T>>);

/// Sees the last value.
pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    /// The version of the last value that it has seen.
    seen_version: u64,
}

struct Shared<T> {
    state: Mutex<State<T>>,
    changed: Notify,
}

struct State<T> {
    value: T,
    /// How often it has changed.
    version: u64,
    is_closed: bool,
}

/// There is nobody any more who would change it.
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

    /// Sets it, and hands out the one before.
    pub(crate) fn replace(&self, value: T) -> T {
        let previous = {
            let mut state = self.0.state.lock();
            state.version += 1;
            std::mem::replace(&mut state.value, value)
        };
        self.0.changed.notify_waiters();
        previous
    }

    /// Someone who has seen the value of now.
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

    /// The value, for which it waits no more.
    pub(crate) fn get_and_mark_seen(&mut self) -> T {
        let state = self.shared.state.lock();
        self.seen_version = state.version;
        state.value.clone()
    }

    /// Waits for a value that it has not seen. Dropped, it has missed nothing.
    pub(crate) async fn changed(&mut self) -> Result<(), Closed> {
        let seen_version = self.seen_version;
        self.wait_until(|state| state.version != seen_version).await
    }

    /// Waits for such a value.
    pub(crate) async fn wait_for(&mut self, predicate: impl Fn(&T) -> bool) -> Result<(), Closed> {
        self.wait_until(|state| predicate(&state.value)).await
    }

    async fn wait_until(&mut self, predicate: impl Fn(&State<T>) -> bool) -> Result<(), Closed> {
        loop {
            // Made before the look, so that no change slips between.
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
            let (mut receiver, woken) = (receiver.clone(), Arc::clone(&woken));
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
            task.await.expect("no panic");
        }
        let expected: Vec<_> = (0..32).map(|index| (index, 2)).collect();
        assert_eq!(*woken.lock(), expected);
    }
}
