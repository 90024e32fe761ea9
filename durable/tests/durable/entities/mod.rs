//! The stores of durable entities, and entities across releases.

mod custom_store;
mod growth;
mod limited_store;
mod memory;
mod overload;
mod partitions;
mod refusals;
mod saga_load;
mod snapshots;
mod space_alarm;
mod store_calls;

use std::sync::Arc;

use greenroom::codec::{CodecError, Stored};
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::testkit;
use greenroom_durable::store::{EntityStore, ReplicatedEntityStore, run_conformance_suite};
use greenroom_durable::{
    Call, CommandError, DurableConfig, DurableEntity, EntityContext, EntityRef, EntityRuntime,
    entity,
};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{
    MemberKind, ReplicatedLog, ReplicatedLogExt, StateMachine,
};
use greenroom_protocols::sharding::{Sharding, ShardingConfig};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::replicas::start_sole_node;

/// Starts the node `name` as the only voter of a log on `disk`.
pub(crate) async fn start_log<A: StateMachine>(
    system: &System,
    name: &str,
    disk: &MemoryDisk,
) -> (Node, ReplicatedLog<A>) {
    let node = start_sole_node(system, name).await;
    let log = start_log_on(system, &node, disk).await;
    (node, log)
}

/// Starts a log on `disk` whose only voter is `node`.
async fn start_log_on<A: StateMachine>(
    system: &System,
    node: &Node,
    disk: &MemoryDisk,
) -> ReplicatedLog<A> {
    let name = node.name();
    let storage = MemoryStorage::with_disk(disk);
    let journals = JournalStore::open(system, &format!("{name}-journals"), storage).await;
    let journal = journals.expect("the store opens").journal(name);
    let log = ReplicatedLog::builder(node, name);
    let log = log.initial_member(name.parse().expect("valid name"), MemberKind::Voter, "");
    log.start(system, journal).await.expect("the log starts")
}

/// Starts a runtime with one shard. Its shard map is not kept, so each run has the same epoch, and
/// `store` is all that a restart needs.
pub(crate) async fn start_runtime(system: &System, store: Arc<dyn EntityStore>) -> EntityRuntime {
    start_sharded_runtime(system, store, 1).await
}

async fn start_sharded_runtime(
    system: &System,
    store: Arc<dyn EntityStore>,
    shard_count: u32,
) -> EntityRuntime {
    EntityRuntime::new(system, &start_sharding(system, shard_count).await, store)
}

async fn start_sharding(system: &System, shard_count: u32) -> Sharding {
    let (node, log) = start_log(system, "shards", &MemoryDisk::default()).await;
    let config = ShardingConfig::default().shard_count(shard_count);
    let sharding = Sharding::builder(&node, "region").config(config);
    let sharding = sharding.coordinator_log(&log).start(system).await;
    sharding.expect("sharding starts")
}

/// The disk of a node that is restarted with different releases of an entity.
#[derive(Default)]
struct Host {
    disk: MemoryDisk,
    runs: u64,
}

impl Host {
    /// Starts the node with `release`, makes `count` calls, and returns the last reply.
    fn run<E: DurableEntity<Key = String> + Copy + Sync, R: Serialize + DeserializeOwned>(
        &mut self,
        release: E,
        count: usize,
        call: impl Fn(&EntityRef<E>) -> Call<R>,
    ) -> Result<R, CommandError> {
        self.runs += 1;
        testkit::run(self.runs, async |system| {
            let (_, log) = start_log(&system, "events", &self.disk).await;
            let runtime = start_runtime(&system, Arc::new(ReplicatedEntityStore::new(&log))).await;
            let entities = runtime.start(DurableConfig::default(), move |_| release);
            let entity = entities.await.expect("the name is free").get("ann");
            for _ in 1..count {
                call(&entity).await?;
            }

            call(&entity).await
        })
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Sum;

#[entity(pub(crate), name = "sums", state = u64, event = u64)]
impl Sum {
    fn apply(sum: &mut u64, amount: &u64) {
        *sum += amount;
    }

    #[message]
    fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.persist(amount)
    }
}

/// A later release of [`Sum`] whose events have an author.
#[derive(Clone, Copy)]
struct Signed;

#[entity(name = "sums", state = u64, event = (u64, String))]
impl Signed {
    const EVENT_VERSION: u32 = 2;

    fn apply(sum: &mut u64, (amount, _): &(u64, String)) {
        *sum += amount;
    }

    fn migrate_event(event: Stored<'_>) -> Result<(u64, String), CodecError> {
        Ok((event.decode()?, String::new()))
    }

    #[message]
    fn sum(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }
}

/// A later release of [`Sum`] that also counts its events, and migrates events and snapshots.
#[derive(Clone, Copy)]
struct Counted;

#[derive(Serialize, Deserialize)]
struct Deposit {
    amount: u64,
}

#[entity(name = "sums", state = (u64, u64), event = Deposit)]
impl Counted {
    const EVENT_VERSION: u32 = 2;
    const STATE_VERSION: u32 = 2;

    fn apply((sum, count): &mut (u64, u64), event: &Deposit) {
        *sum += event.amount;
        *count += 1;
    }

    fn migrate_event(event: Stored<'_>) -> Result<Deposit, CodecError> {
        event.decode().map(|amount| Deposit { amount })
    }

    fn migrate_state(state: Stored<'_>) -> Result<(u64, u64), CodecError> {
        Ok((state.decode()?, 100))
    }

    #[message]
    fn deposit(&self, amount: u64, ctx: &mut EntityContext<Self>) -> (u64, u64) {
        *ctx.persist(Deposit { amount })
    }
}

/// A later release of [`Sum`] without a migration.
#[derive(Clone, Copy)]
struct Text;

#[entity(name = "sums", state = String, event = String)]
impl Text {
    const EVENT_VERSION: u32 = 3;
    const STATE_VERSION: u32 = 3;

    fn apply(text: &mut String, event: &Self::Event) {
        text.push_str(event);
    }

    #[message]
    fn pad(&self, len: usize, ctx: &mut EntityContext<Self>) -> usize {
        ctx.persist("x".repeat(len)).len()
    }
}

#[test]
fn earlier_versions_are_migrated_and_unknown_versions_fail() {
    let assert_refused = |host: &mut Host, record: &str| {
        let error = host
            .run(Text, 1, |text| text.pad(1))
            .unwrap_err()
            .to_string();
        for part in ["entity sums/ann", record, "no migration from version 1"] {
            assert!(error.contains(part), "{error}");
        }
    };

    let mut host = Host::default();
    assert_eq!(host.run(Sum, 1, |sum| sum.add(2)), Ok(2));
    assert_refused(&mut host, "event 1");
    assert_eq!(host.run(Sum, 129, |sum| sum.add(2)), Ok(260));

    // Only the version of the events has changed, so the snapshot needs no migration.
    assert_eq!(host.run(Signed, 1, |sum| sum.sum()), Ok(260));
    assert_eq!(
        host.run(Counted, 1, |counted| counted.deposit(5)),
        Ok((265, 131))
    );
    assert_refused(&mut host, "the snapshot");
}

#[test]
fn state_larger_than_a_commit_is_recovered() {
    let mut host = Host::default();
    assert_eq!(host.run(Text, 250, |text| text.pad(20_000)), Ok(5_000_000));
    assert_eq!(host.run(Text, 1, |text| text.pad(1)), Ok(5_000_001));
}

#[test]
fn replicated_store_passes_conformance_suite() {
    testkit::run(1, async |system| {
        let (_, log) = start_log(&system, "events", &MemoryDisk::default()).await;
        run_conformance_suite(&ReplicatedEntityStore::new(&log)).await;
    });
}
