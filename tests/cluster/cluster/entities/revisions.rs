//! Revisions and the numbers of events across restores.

use std::rc::Rc;
use std::time::Duration;

use greenroom::durable::{Change, DurableConfig, Subscription, Update};
use greenroom::prelude::*;
use greenroom::testkit::SimulatedCluster;
use greenroom::unstable::cluster::ClusterExt;
use greenroom_durable::backup::token_floor;
use tokio::time::timeout;

use crate::ledger::{
    HOUR, Ledger, LedgerCalls as _, Member, Note, NoteCalls as _, add_projection, assert_error,
    begin, ledgers, ms, projected, restart, shards, skip,
};
use crate::shop::simulation;

/// A later release of [`Ledger`] that counts the events, and has no migration of the state.
struct Counter;

#[entity(name = "ledgers", key = u32, state = usize, event = u64)]
impl Counter {
    const STATE_VERSION: u32 = 2;

    fn apply(count: &mut usize, _: &u64) {
        *count += 1;
    }

    #[message]
    fn count(&self, ctx: &mut EntityContext<Self>) -> usize {
        *ctx.state()
    }
}

async fn restore(sim: &SimulatedCluster<Member>, backup: &[u8]) -> Rc<Member> {
    sim.restore(backup).await;
    let cluster = sim.cluster(0).await;
    cluster.resume_tasks().await.expect("there are no faults");
    sim.settle().await;
    sim.node(0).await
}

async fn numbers(node: &Member, key: u32) -> Vec<u64> {
    let history = node.history(key).await;
    history.into_iter().map(|(number, _)| number).collect()
}

/// Returns the updates that `subscription` gets without a further change.
async fn drain(subscription: &mut Subscription<Ledger>) -> Vec<Update<u64, u64>> {
    let mut updates = Vec::new();
    while let Ok(update) = timeout(ms(200), subscription.next()).await {
        updates.push(update.expect("the entity is available"));
    }
    updates
}

/// What the ledger 1 must have.
#[derive(Clone, Default)]
struct Model {
    /// The number of its last deletion.
    deleted: u64,
    /// The numbers of its later events. Each event's amount is its number.
    events: Vec<u64>,
}

impl Model {
    fn sum(&self) -> u64 {
        self.events.iter().sum()
    }

    fn next_number(&self, floor: u64) -> u64 {
        let last = self.events.last().unwrap_or(&self.deleted);
        floor.max(*last) + 1
    }

    /// Checks the history, and the state that each way to replay it leads to.
    async fn check(&self, node: &Member) {
        assert_eq!(numbers(node, 1).await, self.events);
        assert_eq!(node.ledgers.get(&1).total().await, Ok((self.sum(), false)));

        let counters = node.cluster.durable_client::<Counter>().await.unwrap();
        let replayed = counters.get(&1).subscribe().next().await;
        assert_eq!(replayed, Ok(Update::State(self.events.len())));

        let runtime = node.cluster.entity_runtime().await.unwrap();
        let last = runtime.last_event("ledgers", "1").await.unwrap();
        assert_eq!(last, self.events.last().copied().unwrap_or(0));

        let after = runtime
            .start_of_page("ledgers", "1", last, 5)
            .await
            .unwrap();
        let page = self.events.iter().filter(|number| **number > after);
        assert_eq!(page.count(), self.events.len().min(5));
    }

    /// Checks a subscriber that has seen the state `sum` at `revision`.
    async fn check_resumption(&self, node: &Member, revision: u64, mut sum: u64) {
        let mut subscription = node.ledgers.get(&1).subscribe();
        subscription.resume_after(revision);
        let updates = drain(&mut subscription).await;

        if revision == self.deleted || self.events.contains(&revision) {
            let later = self.events.iter().filter(|number| **number > revision);
            assert_eq!(updates, Vec::from_iter(later.copied().map(Update::Event)));
        }

        for update in updates {
            match update {
                Update::State(state) => sum = state,
                Update::Event(amount) => sum += amount,
            }
        }
        assert_eq!(sum, self.sum(), "after the revision {revision}");
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn histories_and_subscribers_are_right_after_any_restores() {
    let config = DurableConfig::default().snapshot_interval(7);
    ledgers(1, config, &[]).run(0..3, async |sim| {
        let mut node = begin(sim).await;
        let mut model = Model::default();
        let mut backups = vec![(sim.backup().await, model.clone())];
        let mut cluster_id = 0;
        let mut seen = vec![(0, 0)];

        for _ in 0..40 {
            let floor = token_floor(cluster_id);
            let random = node.cluster.system().random();
            let choice = (random >> 8) as usize;

            match random % 10 {
                0..4 => {
                    let mut waiting = node.ledgers.get(&1).subscribe();
                    drain(&mut waiting).await;

                    let first = model.next_number(floor);
                    let added = first..=first + choice as u64 % 3;
                    node.book(1, added.clone()).await;
                    model.events.extend(added.clone());

                    let updates = drain(&mut waiting).await;
                    assert_eq!(updates, Vec::from_iter(added.clone().map(Update::Event)));
                    assert_eq!(waiting.revision(), added.last());
                }
                4 if !model.events.is_empty() => {
                    node.ledgers.get(&1).close().await.unwrap();
                    model.deleted = model.next_number(floor);
                    model.events.clear();
                }
                5 if !model.events.is_empty() => {
                    node = restart(sim).await;
                    model.check(&node).await;

                    let runtime = node.cluster.entity_runtime().await.unwrap();
                    runtime.rebuild_entity("ledgers", "1").await.unwrap();
                }
                6 => backups.push((sim.backup().await, model.clone())),
                _ => {
                    // Mostly the present, so that histories get several jumps.
                    if !choice.is_multiple_of(3) {
                        backups.push((sim.backup().await, model.clone()));
                    }
                    let age = if choice.is_multiple_of(3) {
                        choice / 3
                    } else {
                        0
                    };
                    let (backup, earlier) = &backups[backups.len() - 1 - age % backups.len()];

                    node = restore(sim, backup).await;
                    model = earlier.clone();
                    cluster_id += 1;
                }
            }
            model.check(&node).await;

            let mut subscription = node.ledgers.get(&1).subscribe();
            assert_eq!(subscription.next().await, Ok(Update::State(model.sum())));
            let revision = subscription.revision().unwrap();
            assert!(seen.iter().all(|(earlier, _)| *earlier <= revision));

            seen.push((revision, model.sum()));
            seen.dedup();
            for &(revision, sum) in seen.iter().rev().step_by(1 + choice % 7) {
                model.check_resumption(&node, revision, sum).await;
            }
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn restored_state_is_newer_than_all_that_were_lost() {
    let setup =
        async |cluster: Cluster| cluster.durable::<Note>(|_| Note).await.expect("a new type");
    let simulation = simulation(1, setup).configure(shards(2));
    simulation.run(0..1, async |sim| {
        // The backup has the first note, the deletion of the second, and nothing of the third.
        let notes = sim.node(0).await;
        notes.get(&0).jot(1, 0).await.unwrap();
        notes.get(&1).jot(1, 0).await.unwrap();
        notes.get(&1).tear().await.unwrap();
        let backup = sim.backup().await;

        let mut revisions = [1, 2, 0];
        for cluster_id in 0..3 {
            let notes = sim.node(0).await;
            for (key, revision) in (0..).zip(&mut revisions) {
                let mut subscription = notes.get(&key).subscribe();
                if cluster_id > 0 {
                    subscription.resume_after(*revision);
                }
                let restored = Update::State(u64::from(key == 0));
                assert_eq!(subscription.next().await, Ok(restored));

                let first = token_floor(cluster_id).max(*revision);
                assert_eq!(subscription.revision(), Some(first));

                notes.get(&key).jot(7, 0).await.unwrap();
                assert_eq!(subscription.next().await, Ok(Update::State(7)));
                *revision = first + 1;
                assert_eq!(subscription.revision(), Some(*revision));
            }

            sim.restore(&backup).await;
            sim.cluster(0).await.resume_tasks().await.unwrap();
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn retention_and_deletion_erase_the_events_on_both_sides_of_a_restore() {
    let config = DurableConfig::default()
        .snapshot_interval(10)
        .event_retention(Duration::from_secs(600));
    ledgers(1, config, &[]).run(0..1, async |sim| {
        // The ledgers 1 and 3 get a snapshot. Only those before 4 exist before the restore.
        let node = begin(sim).await;
        node.book(1, 1..=5).await;
        node.book(2, 1..=5).await;
        node.book(3, 1..=10).await;

        let node = restore(sim, &sim.backup().await).await;
        let floor = token_floor(1);
        node.book(1, 1..=10).await;
        node.book(1, [1]).await;
        node.book(2, [1]).await;
        node.ledgers.get(&2).close().await.unwrap();
        node.book(4, 1..=9).await;

        // A projection that starts as the work is resumed would be paused.
        skip(sim, ms(20_000)).await;
        add_projection(sim, node.recorder("audit").start_at_oldest()).await;
        let deletion = (floor + 2, Change::Deleted);
        assert_eq!(projected(sim, "audit", 2).await, [deletion]);
        assert_eq!(projected(sim, "audit", 1).await.len(), 16);

        skip(sim, HOUR).await;
        assert_eq!(numbers(&node, 1).await, [floor + 11]);
        assert_eq!(numbers(&node, 4).await.len(), 9, "it has no snapshot");

        // A jump must not hide that the events before it are gone.
        let counters = node.cluster.durable_client::<Counter>().await.unwrap();
        for added in [vec![], vec![1]] {
            node.book(3, added).await;
            assert_error(counters.get(&3).subscribe().next().await, "version");
        }

        let mut subscription = node.ledgers.get(&3).subscribe();
        subscription.resume_after(0);
        assert_eq!(drain(&mut subscription).await, [Update::State(56)]);
    });
}
