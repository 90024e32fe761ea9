//! A partition of a store that fails or hangs holds up no other.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom::testkit;
use greenroom_durable::store::EntityStore;
use greenroom_durable::{
    DurableConfig, EntityContext, FeedItem, Projection, Schedule, StepError, TaskOutcome, entity,
};
use greenroom_protocols::journal::StorageError;
use greenroom_protocols_core::sharding::shard_of;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::start_sharded_runtime;
use crate::test_store::{Hooks, StoreCall, TestStore};

const SHARDS: u32 = 4;

const SECOND: Duration = Duration::from_secs(1);

/// Two partitions. During an outage, calls to the second fail after the given time.
#[derive(Debug, Default)]
struct Halves {
    outage: Mutex<Option<Duration>>,
}

impl Hooks for Halves {
    fn partition_of(&self, shard: u32) -> usize {
        usize::from(shard >= SHARDS / 2)
    }

    async fn before(&self, call: StoreCall<'_>) -> Result<(), StorageError> {
        let shards: Vec<_> = match call {
            StoreCall::Claim(claims) => claims.iter().map(|claim| claim.0).collect(),
            StoreCall::Write(writes) => writes.iter().map(|write| write.shard).collect(),
            StoreCall::Read(scans) => scans.iter().map(|scan| scan.shard).collect(),
        };
        let partition = self.partition_of(shards[0]);
        assert!(
            shards
                .iter()
                .all(|shard| self.partition_of(*shard) == partition)
        );

        let Some(delay) = self.outage.lock().filter(|_| partition == 1) else {
            return Ok(());
        };
        sleep(delay).await;
        Err(StorageError::new("the partition is down"))
    }
}

struct Relay;

#[entity(name = "relays", state = u64, event = u64)]
impl Relay {
    fn apply(count: &mut u64, added: &u64) {
        *count += added;
    }

    /// Passes a message along `path`, whose last entity counts it.
    #[message]
    fn pass(&self, path: Vec<String>, ctx: &mut EntityContext<Self>) {
        if let Some((next, rest)) = path.split_first() {
            ctx.send::<Self>(next).pass(rest.to_vec());
        } else {
            ctx.persist(1);
        }
    }

    #[message]
    fn count_later(&self, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("later", Schedule::after(SECOND))
            .pass(Vec::new());
    }

    #[message]
    fn count(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }
}

fn keys<const N: usize>(store: &TestStore<Halves>, partition: usize) -> [String; N] {
    let keys = (0..).map(|number: u32| number.to_string());
    let mut keys = keys.filter(|key| store.partition_of(shard_of(key, SHARDS)) == partition);
    [(); N].map(|()| keys.next().expect("there is no last key"))
}

#[allow(clippy::unwrap_used, reason = "the body of the test below")]
async fn check_outage(system: System, delay: Duration) {
    let store = Arc::new(TestStore::in_memory(Halves::default()));
    let runtime = start_sharded_runtime(&system, store.clone(), SHARDS).await;

    // What waits for the second partition exceeds each of these limits.
    let config = DurableConfig::default()
        .max_backlog(200)
        .max_concurrent_recipients(2)
        .max_attempts(5);
    let relays = runtime.start(config, |_| Relay).await.unwrap();
    let [sender, hub, ann, bob] = keys(&store, 0);
    let down = keys::<20>(&store, 1);

    let pass = async |from: &String, path: &[&String]| {
        let path = path.iter().copied().cloned().collect();
        relays
            .get(from)
            .pass(path)
            .timeout(30 * SECOND)
            .await
            .unwrap();
    };

    for key in &down {
        pass(key, &[]).await;
        relays.get(key).count_later().await.unwrap();
    }

    *store.hooks.outage.lock() = Some(delay);
    let audit = Projection::at_least_once("audit", |_: FeedItem<Relay>| ready(Ok(())));
    let audit = runtime.project(audit.concurrency(1)).unwrap();

    // The last five wait at the hub, whose backlog for this recipient is full.
    for _ in 0..25 {
        pass(&sender, &[&hub, &down[0]]).await;
        sleep(SECOND / 10).await;
    }

    for key in &down {
        pass(&ann, &[key]).await;
    }

    relays.get(&down[1]).pass(Vec::new()).await.unwrap_err();
    for round in 1..=3 {
        pass(&ann, &[&bob]).await;
        relays.get(&bob).count_later().await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(relays.get(&bob).count().await.unwrap(), 2 * round);

        audit.wait_for(&bob, SECOND).await.unwrap();
        let history = relays.history(&bob, 0, 10).await.unwrap();
        assert_eq!(history.len() as u64, 2 * round);
        assert_eq!(relays.keys(None, 1).await.unwrap().len(), 1);

        sleep(50 * SECOND).await;
    }

    *store.hooks.outage.lock() = None;
    sleep(delay + 15 * SECOND).await;
    assert_eq!(runtime.parked(1).await.unwrap(), []);

    // The command to the second one has had an unknown outcome.
    assert_eq!(relays.get(&down[0]).count().await.unwrap(), 28);
    for key in &down[2..] {
        assert_eq!(relays.get(key).count().await.unwrap(), 3);
    }

    assert_eq!(audit.status().await.unwrap().unwrap().remaining, 0);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn partition_that_fails_or_hangs_holds_up_no_other() {
    for delay in [SECOND, 60 * SECOND] {
        testkit::run(1, async |system| check_outage(system, delay).await);
    }
}

struct Mailer;

#[entity(name = "mailers", state = bool)]
impl Mailer {
    #[message]
    fn order(&self, ctx: &mut EntityContext<Self>) {
        ctx.run().mail().then().mailed();
    }

    #[task]
    async fn mail(&self) -> Result<(), StepError> {
        Ok(())
    }

    #[message]
    fn mailed(&self, outcome: TaskOutcome<()>, ctx: &mut EntityContext<Self>) {
        drop(outcome);
        *ctx.state_mut() = true;
    }

    #[message]
    fn has_mailed(&self, ctx: &mut EntityContext<Self>) -> bool {
        *ctx.state()
    }
}

#[test]
fn tasks_whose_writes_fail_leave_slots_to_other_partitions() {
    testkit::run(1, async |system| {
        let store = Arc::new(TestStore::in_memory(Halves::default()));
        let runtime = start_sharded_runtime(&system, store.clone(), SHARDS).await;
        let config = DurableConfig::default().max_running_tasks(4);
        let mailers = runtime.start(config, |_| Mailer).await.unwrap();
        let [healthy] = keys(&store, 0).map(|key| mailers.get(&key));
        let [down] = keys(&store, 1).map(|key| mailers.get(&key));
        assert_eq!(down.has_mailed().await, Ok(false));

        *store.hooks.outage.lock() = Some(SECOND);
        join_all((0..8).map(|_| down.order())).await;
        healthy.order().await.unwrap();
        sleep(SECOND).await;
        assert_eq!(healthy.has_mailed().await, Ok(true));
    });
}
