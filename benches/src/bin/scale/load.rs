//! The callers that run inside a node: a closed loop, an open loop, and reads for verification.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use greenroom::prelude::*;
use greenroom_benches::{BoxError, clock};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use crate::ledger::{self, ACTIVE, Ledger, LedgerCalls as _};

/// The time limit for what a node only waits for, generous enough for a debug build.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// The timeout of a call that may be slow. One above 60 s is deduplicated as if it had a request
/// ID, after which each entity of its type costs more to load and to keep.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(55);

/// A closed loop: each caller sends its next append as soon as it has a reply.
#[derive(Serialize, Deserialize)]
pub struct Load {
    /// The numbers of the appends, which decide their entities and events.
    pub numbers: Range<u64>,
    pub callers: u64,
    /// Whether the load moves on to new entities, instead of using the same ones forever.
    pub is_growing: bool,
}

/// The outcomes of the appends of a load.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Outcomes {
    pub appended: u64,
    pub failed: u64,
}

impl Outcomes {
    pub const fn add(&mut self, other: Self) {
        self.appended += other.appended;
        self.failed += other.failed;
    }
}

/// A [`Load`] that has been started.
pub struct Running {
    callers: JoinSet<Outcomes>,
    next: Arc<AtomicU64>,
    end: u64,
}

impl Running {
    pub fn start(ledgers: &DurableEntities<Ledger>, load: &Load) -> Self {
        let end = load.numbers.end;
        let is_growing = load.is_growing;
        let mut callers = JoinSet::new();
        let next = Arc::new(AtomicU64::new(load.numbers.start));
        for caller in 0..load.callers {
            let ledgers = ledgers.clone();
            let next = Arc::clone(&next);
            callers.spawn(async move {
                let mut outcomes = Outcomes::default();
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= end {
                        return outcomes;
                    }

                    let index = if is_growing {
                        ledger::growing_index(number)
                    } else {
                        number % ACTIVE
                    };

                    let ledger = ledgers.get(&ledger::key(index));
                    match ledger.append(ledger::event(number)).await {
                        Ok(_) => outcomes.appended += 1,
                        Err(error) => {
                            if outcomes.failed == 0 {
                                eprintln!("the first failed append of caller {caller}: {error}");
                            }
                            outcomes.failed += 1;
                        }
                    }
                }
            });
        }

        Self { callers, next, end }
    }

    /// Skips the appends that have not been sent.
    pub fn stop(&self) {
        self.next.fetch_max(self.end, Ordering::Relaxed);
    }

    pub async fn finish(self) -> Outcomes {
        let mut outcomes = Outcomes::default();
        for caller in self.callers.join_all().await {
            outcomes.add(caller);
        }
        outcomes
    }
}

/// The times of one append of an open loop.
pub struct Timed {
    pub event_id: u64,
    pub due: Instant,
    pub replied: Instant,
}

/// Sends `rate` appends per second, whether or not the earlier ones have a reply.
pub async fn open_loop(
    ledgers: &DurableEntities<Ledger>,
    numbers: Range<u64>,
    rate: f64,
) -> Result<Vec<Timed>, BoxError> {
    let started = clock::now();
    let mut appends = JoinSet::new();
    for (sent, number) in numbers.enumerate() {
        let due = started + Duration::from_secs_f64(sent as f64 / rate);
        if due > clock::now() {
            sleep_until(due.into()).await;
        }

        let ledger = ledgers.get(&ledger::key(ledger::growing_index(number)));
        appends.spawn(async move {
            let event = ledger::event(number);
            let event_id = ledger::event_id(&event);
            ledger.append(event).await?;

            Ok(Timed {
                event_id,
                due,
                replied: clock::now(),
            })
        });
    }

    appends.join_all().await.into_iter().collect()
}

/// Returns the number of events in the first `entities` ledgers.
pub async fn count_events(
    ledgers: DurableEntities<Ledger>,
    entities: u64,
) -> Result<u64, BoxError> {
    let read = move |index| {
        let ledger = ledgers.get(&ledger::key(index));
        async move { ledger.entries().timeout(CALL_TIMEOUT).await }
    };
    let counts = stream::iter(0..entities).map(read).buffer_unordered(256);
    let sum = counts.try_fold(0, |sum, count| async move { Ok(sum + count) });
    Ok(sum.await?)
}
