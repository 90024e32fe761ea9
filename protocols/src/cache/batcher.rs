//! [`LookupBatcher`]: combines concurrent gets for one owner into one request.
//!
//! # Design
//!
//! An ask costs several times as much as a hit. A batch asks only for the values that the owner
//! holds, so that a slow load delays no other key. The caller repeats a miss as a request of its
//! own.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use greenroom::{ActorRef, AskError};
use greenroom_machine::NodeName;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::host::Request;

/// The number of concurrent gets for one owner that are sent individually. With so few, a batch
/// saves too little to justify the second round trip of a miss.
const MAX_UNBATCHED_GETS: usize = 8;

/// The maximum number of keys in one batch.
pub(super) const MAX_BATCH_KEYS: usize = 32;

/// An owner's answer for one key of a batch.
pub(super) enum Lookup {
    Hit(Bytes),
    /// The owner returned no value, and this much of the timeout is left.
    Miss(Duration),
}

/// The batcher of each owner.
#[derive(Default)]
pub(super) struct Batchers(Mutex<BTreeMap<NodeName, Arc<LookupBatcher>>>);

impl Batchers {
    /// Returns the batcher of `owner`. A get counts as in progress while it holds the result.
    pub(super) fn get(&self, owner: &NodeName) -> Arc<LookupBatcher> {
        let mut batchers = self.0.lock();
        match batchers.get(owner) {
            Some(batcher) => Arc::clone(batcher),
            None => Arc::clone(batchers.entry(owner.clone()).or_default()),
        }
    }

    /// Forgets all owners. Gets in progress are not affected.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

/// The newest batch for one owner. Its task owns it, so an aborted task fails its callers.
#[derive(Default)]
pub(super) struct LookupBatcher(Mutex<Weak<OpenBatch>>);

/// A batch that is taken when it is sent, so that no get receives a value read before its start.
type OpenBatch = Mutex<Option<Batch>>;

struct Batch {
    keys: Vec<String>,
    callers: Vec<oneshot::Sender<Result<Lookup, AskError>>>,
}

impl LookupBatcher {
    /// Returns whether enough gets are in progress for batching to pay off.
    pub(super) fn is_busy(self: &Arc<Self>) -> bool {
        // One reference belongs to `Batchers`.
        Arc::strong_count(self) - 1 > MAX_UNBATCHED_GETS
    }

    /// Adds `key` to the open batch, or starts one on `runtime` that waits for `server` for at most
    /// `limit`. All callers must pass the same `limit`.
    pub(super) fn push(
        &self,
        runtime: &Handle,
        server: &ActorRef<Request>,
        key: String,
        limit: Duration,
    ) -> oneshot::Receiver<Result<Lookup, AskError>> {
        let (caller, answer) = oneshot::channel();

        let mut newest = self.0.lock();
        if let Some(open) = newest.upgrade()
            && let Some(batch) = &mut *open.lock()
            && batch.keys.len() < MAX_BATCH_KEYS
        {
            batch.keys.push(key);
            batch.callers.push(caller);
            return answer;
        }

        let keys = vec![key];
        let callers = vec![caller];
        let open = Arc::new(Mutex::new(Some(Batch { keys, callers })));
        *newest = Arc::downgrade(&open);
        drop(newest);

        runtime.spawn(send(open, server.clone(), limit));
        answer
    }
}

async fn send(open: Arc<OpenBatch>, server: ActorRef<Request>, limit: Duration) {
    let started_at = Instant::now();
    // Lets the callers that are ready to run add their keys.
    yield_now().await;

    let Some(Batch { keys, callers }) = open.lock().take() else {
        return;
    };

    let mut values = server
        .ask(|reply| Request::Lookup(keys, reply))
        .timeout(limit)
        .await
        .map(Vec::into_iter);
    let remaining = limit.saturating_sub(started_at.elapsed());

    for caller in callers {
        let answer = match &mut values {
            Ok(values) => match values.next().flatten() {
                Some(value) => Ok(Lookup::Hit(value)),
                None => Ok(Lookup::Miss(remaining)),
            },
            Err(error) => Err(error.clone()),
        };

        // The get may have been cancelled.
        let _ = caller.send(answer);
    }
}
