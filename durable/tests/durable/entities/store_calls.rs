//! What commands ask of the store: the calls, their records, and the failures that they share.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit;
use greenroom_durable::store::{Page, ReplicatedEntityStore, Scan, ShardWrite};
use greenroom_durable::{
    DurableConfig, DurableEntities, EntityContext, EntityRuntime, FeedItem, Projection,
    ProjectionAction, Schedule, entity,
};
use greenroom_protocols::journal::{MemoryDisk, StorageError};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Sum, SumCalls as _, start_log, start_sharded_runtime};
use crate::test_store::{Hooks, StoreCall, TestStore};

/// The default of `DurableConfig::passivate_after`.
const PASSIVATE_AFTER: Duration = Duration::from_secs(120);

/// The time that a write takes.
const LATENCY: Duration = Duration::from_millis(20);

const SECOND: Duration = Duration::from_secs(1);

/// The store fails each call that has an event with this text.
const POISON: &str = "poison";

#[derive(Debug, Default)]
struct Calls {
    writes: Vec<Vec<Arc<ShardWrite>>>,
    reads: Vec<Vec<Scan>>,
    records_read: usize,
}

impl Calls {
    fn records_written(&self) -> usize {
        let count = |write: &Arc<ShardWrite>| {
            write.deleted_ranges.len() + write.changes.len() + write.inserts.len()
        };
        self.writes.iter().flatten().map(count).sum()
    }
}

#[derive(Debug, Default)]
struct Recorder {
    calls: Mutex<Calls>,
}

impl Hooks for Recorder {
    const MAX_WRITE_SIZE: Option<usize> = Some(64 << 10);
    const MAX_CONCURRENT_WRITES: Option<usize> = Some(3);

    async fn before(&self, call: StoreCall<'_>) -> Result<(), StorageError> {
        let StoreCall::Write(writes) = call else {
            return Ok(());
        };
        self.calls.lock().writes.push(writes.to_vec());
        sleep(LATENCY).await;

        let mut events = writes.iter().flat_map(|write| &write.inserts);
        if events.any(|(_, event)| String::from_utf8_lossy(event).contains(POISON)) {
            return Err(StorageError::new(POISON));
        }
        Ok(())
    }

    async fn after(&self, call: StoreCall<'_>, pages: &mut [Page]) -> Result<(), StorageError> {
        if let StoreCall::Read(scans) = call {
            let mut calls = self.calls.lock();
            calls.reads.push(scans.to_vec());
            calls.records_read += pages.iter().map(|page| page.records.len()).sum::<usize>();
        }
        Ok(())
    }
}

struct Notes;

#[entity(name = "notes", key = u32, state = u64, event = String)]
impl Notes {
    fn apply(count: &mut u64, _: &String) {
        *count += 1;
    }

    #[message]
    fn note(&self, text: String, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.persist(text)
    }

    #[message]
    fn remind(&self, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("reminder", Schedule::after(SECOND)).tick(0);
    }

    /// Ticks `left` more times, and replaces a distant timer each time.
    #[message]
    fn tick(&self, left: u32, ctx: &mut EntityContext<Self>) {
        if let Some(left) = left.checked_sub(1) {
            ctx.set_timer("tick", Schedule::after(SECOND)).tick(left);
            ctx.set_timer("timeout", Schedule::after(3_600 * SECOND))
                .tick(0);
        }
    }
}

struct Rig {
    store: Arc<TestStore<Recorder>>,
    runtime: EntityRuntime,
    notes: DurableEntities<Notes>,
    sums: DurableEntities<Sum>,
}

impl Rig {
    fn run(config: &DurableConfig, test: impl AsyncFn(Self)) {
        testkit::run(1, async |system| {
            let (_, log) = start_log(&system, "events", &MemoryDisk::default()).await;
            let store = Arc::new(ReplicatedEntityStore::new(&log));
            let store = Arc::new(TestStore::new(store, Recorder::default()));
            let runtime = start_sharded_runtime(&system, store.clone(), 16).await;
            let notes = runtime
                .start(config.clone(), |_| Notes)
                .await
                .expect("the name is free");

            let sums = runtime
                .start(config.clone(), |_| Sum)
                .await
                .expect("the name is free");

            let rig = Self {
                store,
                runtime,
                notes,
                sums,
            };
            rig.note_all(1).await;
            rig.add().await;
            sleep(10 * SECOND).await;

            rig.take_calls();
            test(rig).await;
        });
    }

    fn take_calls(&self) -> Calls {
        std::mem::take(&mut self.store.hooks.calls.lock())
    }

    /// Stores an event of `len` bytes in each of 32 entities at once.
    async fn note_all(&self, len: usize) {
        for reply in join_all((0..32).map(|key| self.notes.get(&key).note("x".repeat(len)))).await {
            reply.expect("the event is stored");
        }
    }

    /// Returns the latency of a command to the other type.
    async fn add(&self) -> Duration {
        let started = Instant::now();
        self.sums
            .get("ann")
            .add(1)
            .await
            .expect("the event is stored");

        started.elapsed()
    }
}

#[test]
fn types_share_a_call_and_a_command_stores_little_more_than_its_event() {
    Rig::run(&DurableConfig::default(), async |rig| {
        for _ in 0..90 {
            join(rig.note_all(100), rig.add()).await;
        }

        let calls = rig.take_calls();
        let shared = calls.writes.iter().filter(|call| {
            call.iter()
                .any(|write| write.entity_type != call[0].entity_type)
        });
        assert_eq!(shared.count(), 90);
        assert!(
            calls.records_written() < 90 * 33 * 11 / 10,
            "{}",
            calls.records_written()
        );
        assert!(calls.reads.is_empty());
    });
}

#[test]
fn quiet_type_waits_neither_for_a_running_call_nor_for_a_backlog() {
    Rig::run(&DurableConfig::default(), async |rig| {
        // The large events fill a call each.
        for (len, limit) in [(1, LATENCY * 5 / 4), (60_000, 2 * LATENCY)] {
            let quiet = async {
                sleep(LATENCY / 4).await;
                rig.add().await
            };
            let ((), latency) = join(rig.note_all(len), quiet).await;
            assert!(latency <= limit, "{latency:?} behind events of {len} bytes");
        }
    });
}

#[test]
fn write_that_always_fails_holds_up_only_its_shard() {
    Rig::run(&DurableConfig::default(), async |rig| {
        let poisoned = rig.notes.get(&0).note(POISON.to_owned());
        let others = (0..32).map(|key| rig.sums.get(&key.to_string()).add(1));
        join_all(others.clone()).await;

        let (poisoned, others) = join(poisoned, join_all(others)).await;
        assert!(
            rig.take_calls()
                .writes
                .iter()
                .any(|call| call.len() > 1 && &*call[0].entity_type == "notes")
        );
        assert!(poisoned.unwrap_err().to_string().contains(POISON));
        assert_eq!(others, vec![Ok(2); 32]);
        assert!(rig.add().await <= LATENCY * 5 / 4);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn commands_behind_a_failing_write_leave_room_for_other_shards() {
    Rig::run(&DurableConfig::default(), async |rig| {
        let calls = (0..600).map(|_| rig.notes.get(&0).note(POISON.repeat(10_000)));
        assert!(join_all(calls).await.iter().all(Result::is_err));
        let others = join_all((1..32).map(|key| rig.notes.get(&key).note(String::new()))).await;
        assert!(others.iter().flatten().count() >= 24, "{others:?}");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn loads_do_not_read_the_large_commands_of_request_ids() {
    let config = DurableConfig::default();
    Rig::run(&config, async |rig| {
        for number in 0..80 {
            let call = rig.notes.get(&(100 + number % 8)).note("x".repeat(20_000));
            call.request_id(number.to_string()).await.unwrap();
        }

        sleep(3 * PASSIVATE_AFTER).await;
        rig.take_calls();

        for key in 100..108 {
            rig.notes.get(&key).tick(0).await.unwrap();
        }

        // The events, and the record that has shown how large they are.
        assert_eq!(rig.take_calls().records_read, 80 + 1);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn request_ids_are_looked_up_only_if_they_may_be_stored() {
    for (max_cached_request_ids, lookups) in [(1_000, 1..=3), (10, 200..=250)] {
        let config = DurableConfig::default().max_cached_request_ids(max_cached_request_ids);
        Rig::run(&config, async |rig| {
            let call = |id: u64| {
                rig.notes
                    .get(&99)
                    .note(String::new())
                    .request_id(id.to_string())
            };

            for ids in [1..=250, 251..=500] {
                for id in ids.clone() {
                    assert_eq!(call(id).await, Ok(id));
                }

                let reads = rig.take_calls().reads.len();
                assert!(lookups.contains(&reads), "{reads} reads");

                // The repeats go to this activation, and to the next one.
                for _ in 0..2 {
                    for id in 1..=*ids.end() {
                        assert_eq!(call(id).await, Ok(id));
                    }
                    sleep(3 * PASSIVATE_AFTER).await;
                }

                rig.take_calls();
            }
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn traces_of_requests_slow_down_neither_loads_nor_other_requests() {
    let config = DurableConfig::default().request_retention(10 * SECOND);
    Rig::run(&config, async |rig| {
        let notes = rig.notes.get(&99);
        let remind = async |id: u32| {
            let call = notes.remind().request_id(id.to_string());
            call.await.expect("the timer is set");
        };

        // The reads of the entity's own records, and not those of the queue.
        let take_round_trips = || {
            let calls = rig.take_calls();
            let is_of_entity = |scan: &Scan| scan.keys.start.starts_with(b"\x0499\xff");
            let reads = calls.reads.iter();
            let count = reads.filter(|scans| scans.iter().any(is_of_entity)).count();
            (count, calls.records_read)
        };

        for id in 0..300 {
            remind(id).await;
        }
        assert_eq!(take_round_trips().0, 1);

        // The first lookup of a trace takes a round trip, and later ones share that of the load.
        for (id, round_trips) in [(300, 2), (301, 1), (0, 1)] {
            sleep(3 * PASSIVATE_AFTER).await;
            rig.take_calls();

            remind(id).await;
            for other in 1..20 {
                let call = notes.note(String::new()).request_id(other.to_string());
                call.await.unwrap();
            }

            let (count, records) = take_round_trips();
            assert!(count <= round_trips && records < 100, "{count}, {records}");
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn load_is_one_read_without_the_events_that_the_snapshot_has() {
    let config = DurableConfig::default();
    Rig::run(&config, async |rig| {
        let call = || rig.notes.get(&99).note(String::new());
        for _ in 0..399 {
            call().await.unwrap();
        }

        sleep(3 * PASSIVATE_AFTER).await;
        rig.take_calls();
        assert_eq!(call().request_id("new").await, Ok(400));

        let calls = rig.take_calls();
        assert_eq!((calls.reads.len(), calls.records_read), (1, 2 + 99));
    });
}

#[test]
fn projection_reads_only_what_exceeds_its_buffer_and_stores_few_cursors() {
    let config = DurableConfig::default().projection_buffer_size(100_000);
    Rig::run(&config, async |rig| {
        let audit = Projection::at_least_once("audit", |_: FeedItem<Notes>| ready(Ok(())));
        let audit = rig.runtime.project(audit).unwrap();
        let mut handled = 32;
        for first_action in [ProjectionAction::Resume, ProjectionAction::Pause] {
            audit.control(first_action).await.unwrap();
            sleep(2 * SECOND).await;
            rig.take_calls();

            for _ in 0..40 {
                rig.note_all(100).await;
            }

            let calls = rig.take_calls();
            assert!(calls.reads.is_empty());
            assert!(
                calls.records_written() < 40 * 32 * 11 / 10,
                "{}",
                calls.records_written()
            );

            if first_action == ProjectionAction::Pause {
                audit.control(ProjectionAction::Resume).await.unwrap();
            }

            sleep(2 * SECOND).await;
            let has_read_events = rig.take_calls().records_read > 40 * 32 / 2;
            assert_eq!(has_read_events, first_action == ProjectionAction::Pause);

            handled += 40 * 32;
            assert_eq!(audit.status().await.unwrap().unwrap().handled, handled);
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn tick_passes_no_consumed_or_cancelled_timer_and_replaces_no_record() {
    Rig::run(&DurableConfig::default(), async |rig| {
        rig.notes.get(&0).tick(100).await.unwrap();
        sleep(50 * SECOND + SECOND / 2).await;
        let earlier = rig.take_calls();
        let changes = earlier
            .writes
            .iter()
            .flatten()
            .flat_map(|write| &write.changes);
        let deleted: Vec<_> = changes
            .filter(|change| change.1.is_none())
            .map(|change| change.0)
            .collect();
        sleep(60 * SECOND).await;

        let later = rig.take_calls();
        assert!(deleted.len() >= 100 && later.reads.len() >= 49);

        for key in deleted {
            assert!(
                !later
                    .reads
                    .iter()
                    .flatten()
                    .any(|scan| scan.keys.contains(key))
            );
            assert!(
                !later
                    .writes
                    .iter()
                    .flatten()
                    .any(|write| write.changes.contains_key(key))
            );
        }
    });
}
