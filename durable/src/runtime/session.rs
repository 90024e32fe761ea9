//! [`Session`]: the calls of one process, and which of them will not be sent again.
//!
//! # Design
//!
//! A shard stores the reply to a call so that a further attempt does not execute it again. Keeping
//! all replies until their calls time out would make them most of what a busy store holds in memory
//! and replays at a start. Each call therefore says which earlier ones are finished, as in RIFL
//! (Lee et al., "Implementing Linearizability at Large Scale and Low Latency", 2015).
//!
//! A shard's next owner does not learn that. So a call that was sent twice counts as finished only
//! after its deadline, because one of its attempts may still be on its way.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::store::records::CallId;
use crate::wall_time::millis;
use crate::wire::Finished;

pub(crate) struct Session {
    pub(crate) id: u64,
    started_at: Instant,
    calls: Mutex<Calls>,
}

#[derive(Default)]
struct Calls {
    next: u64,
    open: BTreeSet<u64>,
    resent: Option<Resent>,
    /// The deadline of `resent` when it last passed.
    passed_deadline: u64,
}

/// The closed calls that were sent twice.
#[derive(Clone, Copy)]
struct Resent {
    lowest_number: u64,
    latest_deadline: u64,
}

/// A call that may be sent again until this is dropped.
pub(crate) struct OpenCall {
    session: Arc<Session>,
    pub(crate) id: CallId,
    /// What was finished when the call began.
    pub(crate) finished: Finished,
    pub(crate) attempts: u32,
}

impl Session {
    pub(crate) fn new(id: u64) -> Arc<Self> {
        Arc::new(Self {
            id,
            started_at: Instant::now(),
            calls: Mutex::default(),
        })
    }

    pub(crate) fn open(self: &Arc<Self>, timeout: Duration) -> OpenCall {
        let now = self.started_at.elapsed();
        let mut calls = self.calls.lock();

        if let Some(resent) = calls.resent
            && resent.latest_deadline < millis(now)
        {
            calls.resent = None;
            calls.passed_deadline = resent.latest_deadline;
        }

        let number = calls.next;
        calls.next += 1;
        calls.open.insert(number);

        let resent = calls.resent.map(|resent| resent.lowest_number);
        let unfinished = [calls.open.first().copied(), resent];
        OpenCall {
            session: Arc::clone(self),
            id: CallId {
                session: self.id,
                deadline: millis(now.saturating_add(timeout)),
                number,
            },
            finished: Finished {
                below: unfinished.into_iter().flatten().fold(number, u64::min),
                deadline: calls.passed_deadline,
            },
            attempts: 0,
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let id = self.id;
        let mut calls = self.session.calls.lock();
        calls.open.remove(&id.number);

        // One of its attempts may still be on its way.
        if self.attempts > 1 {
            let resent = calls.resent.get_or_insert(Resent {
                lowest_number: id.number,
                latest_deadline: id.deadline,
            });
            resent.lowest_number = resent.lowest_number.min(id.number);
            resent.latest_deadline = resent.latest_deadline.max(id.deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn call_is_finished_once_it_is_closed_and_a_resent_one_after_its_deadline() {
        let session = Session::new(7);
        let timeout = Duration::from_secs(5);
        let finished = || <(u64, u64)>::from(session.open(timeout).finished);

        let first = session.open(timeout);
        let mut second = session.open(timeout);
        assert_eq!(finished(), (0, 0));

        drop(first);
        assert_eq!(finished(), (1, 0));

        second.attempts = 2;
        drop(second);
        tokio::time::advance(timeout).await;
        assert_eq!(finished(), (1, 0));

        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(finished(), (5, 5_000));
    }
}
