//! [`LateRequests`]: the requests that a fault holds back, so that their retries overtake them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// The most requests of one node, or to one service, that are held at a time. A loop that retries
/// without a pause would otherwise use ever more memory. Further requests pass.
const MAX_HELD: usize = 100;

/// The held requests of one node, or to one service. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct LateRequests(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// `None` while no fault is active.
    delay: Option<Duration>,
    /// Whether the next request passes, so that retries get through during the fault.
    lets_next_pass: bool,
    next_number: u64,
    held: BTreeMap<u64, Entry>,
}

/// A request that is held.
struct Entry {
    since: Instant,
    /// Dropping the sender releases the request.
    release: Option<oneshot::Sender<()>>,
}

/// A request that counts as held until this is dropped.
pub(super) struct Held {
    requests: LateRequests,
    number: u64,
    due: Instant,
    released: oneshot::Receiver<()>,
}

impl LateRequests {
    /// Starts, changes or ends the fault. That does not affect the requests that are held already.
    pub(super) fn set_delay(&self, delay: Option<Duration>) {
        let mut state = self.0.lock();
        state.delay = delay;
        if delay.is_none() {
            state.lets_next_pass = false;
        }
    }

    /// Decides whether a request is held: the first one of a fault, and then every other one.
    pub(super) fn hold(&self) -> Option<Held> {
        let mut state = self.0.lock();
        let delay = state.delay?;

        if state.lets_next_pass {
            state.lets_next_pass = false;
            return None;
        }

        if state.held.len() >= MAX_HELD {
            return None;
        }

        let number = state.next_number;
        let (release, released) = oneshot::channel();
        state.next_number = number + 1;
        state.lets_next_pass = true;
        let entry = Entry {
            since: Instant::now(),
            release: Some(release),
        };
        state.held.insert(number, entry);

        Some(Held {
            requests: self.clone(),
            number,
            // Unlike an addition, this cannot overflow.
            due: tokio::time::sleep(delay).deadline(),
            released,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().held.is_empty()
    }

    /// Ends the delay of the requests that have been held for `age`.
    pub(super) fn release(&self, age: Duration) {
        for entry in self.0.lock().held.values_mut() {
            if entry.since.elapsed() >= age {
                entry.release = None;
            }
        }
    }
}

impl Held {
    /// Waits until the request is due or released.
    pub(super) async fn wait(&mut self) {
        let _ = timeout_at(self.due, &mut self.released).await;
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.requests.0.lock().held.remove(&self.number);
    }
}
