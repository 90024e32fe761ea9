//! What a projection refuses or reports instead of being wrong: rebuilds, restores and erasures.

use std::rc::Rc;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use greenroom::durable::ProjectionAction::{Pause, Rebuild, Remove, Resume};
use greenroom::durable::{Change, CommandError, DurableConfig};
use greenroom::prelude::*;
use greenroom::testkit::{self, Simulation};
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
use greenroom_support::logs::{Filter, Logs};
use tokio::time::{Instant, sleep};
use tracing::Level;

use crate::entities::state_projections::Log;
use crate::ledger::{
    Flaw, HOUR, LedgerCalls as _, Member, Note, NoteCalls as _, SHARDS, Sim, add_projection,
    assert_error, begin, events, ledgers, ms, projected, restart, shards, skip,
};

/// Persists an event for the ledger 1, and deletes it.
async fn book_and_close(node: &Member) {
    node.book(1, [1]).await;
    node.ledgers.get(&1).close().await.unwrap();
}

async fn rebuild(node: &Member) -> Result<(), CommandError> {
    node.ledgers.projection("audit").control(Rebuild).await
}

#[test]
fn rebuild_is_refused_unless_the_projection_is_paused() {
    ledgers(1, DurableConfig::default(), &["audit"]).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.book(1, [1]).await;
        assert_eq!(projected(sim, "audit", 1).await, events([1]));
        assert_error(rebuild(&node).await, "is not paused");

        node.control("audit", Pause).await;
        node.control("audit", Rebuild).await;
        assert_error(rebuild(&node).await, "is not paused");
        assert_eq!(projected(sim, "audit", 1).await, events([1, 1]));
    });
}

#[test]
fn rebuild_without_erased_events_needs_start_at_oldest() {
    ledgers(1, DurableConfig::default(), &[]).run(0..1, async |sim| {
        let node = begin(sim).await;
        add_projection(sim, node.recorder("audit")).await;
        book_and_close(&node).await;
        skip(sim, HOUR).await;

        node.control("audit", Pause).await;
        assert_eq!(node.status("audit").await.unwrap().deleted, 1);
        assert_error(rebuild(&node).await, "deletions have erased events");

        // A node that does not run the projection cannot refuse, so the projection itself fails.
        let node = restart(sim).await;
        node.world.lock().seen.clear();
        node.control("audit", Rebuild).await;
        add_projection(sim, node.recorder("audit")).await;
        let waited = node.ledgers.projection("audit").wait_for(&1, ms(500)).await;
        assert_error(waited, "it was erased with its entity");
        node.control("audit", Pause).await;

        let node = restart(sim).await;
        add_projection(sim, node.recorder("audit").start_at_oldest()).await;
        node.control("audit", Rebuild).await;
        assert_eq!(projected(sim, "audit", 1).await, [(2, Change::Deleted)]);
    });
}

/// Restores `backup`, and returns the node once it has opened its shards.
async fn restore(sim: &Sim, backup: &[u8]) -> Rc<Member> {
    sim.restore(backup).await;
    let node = sim.node(0).await;
    node.cluster.resume_tasks().await.unwrap();
    sim.settle().await;
    node
}

#[test]
fn each_restore_pauses_a_projection_until_it_is_resumed() {
    ledgers(1, DurableConfig::default(), &["audit"]).run(0..1, async |sim| {
        begin(sim).await.book(1, [1]).await;
        sim.settle().await;
        let first = sim.backup().await;
        let mut backup = first.clone();

        // The same backup twice, and then one from after a restore, which has a pause of its own.
        for round in 0..3 {
            restore(sim, if round < 2 { &first } else { &backup }).await;

            let node = restart(sim).await;
            node.book(2, [round]).await;
            let status = node.status("audit").await.unwrap();
            assert_eq!((status.paused_shards, status.remaining), (SHARDS, 1));
            assert!(status.error.unwrap().contains("the cluster was restored"));

            node.control("audit", Resume).await;
            assert_eq!(node.status("audit").await.unwrap().error, None);

            let node = restart(sim).await;
            let (_, change) = projected(sim, "audit", 2).await.pop().unwrap();
            assert_eq!(change, Change::Event(round));

            node.control("audit", Pause).await;
            backup = sim.backup().await;
        }

        // One that is added later has nothing to do with the restore.
        sleep(ms(11_000)).await;
        add_projection(sim, sim.node(0).await.recorder("new")).await;
        assert_eq!(projected(sim, "new", 1).await, events([1]));
    });
}

#[test]
fn restored_state_replaces_a_lost_deletion_although_it_has_not_changed() {
    let log = Log::default();
    let shared = log.clone();
    let setup = async move |cluster: Cluster| {
        let notes = cluster.durable::<Note>(|_| Note).await?;
        let table = cluster.project(shared.projection(ms(0))).await?;
        Ok::<_, Failure>((notes, table, cluster))
    };

    let simulation = Simulation::new(1, setup).configure(shards(2));
    simulation.repeat_every(0).run(0..1, async |sim| {
        let note = sim.node(0).await.0.get(&1);
        note.jot(7, 0).await.unwrap();
        let backup = sim.backup().await;
        note.tear().await.unwrap();
        sim.settle().await;
        assert!(log.values().is_empty());

        // The tombstone stays in the read model.
        sim.restore(&backup).await;
        let (_, table, cluster) = &*sim.node(0).await;
        cluster.resume_tasks().await.unwrap();
        table.control(Pause).await.unwrap();
        table.control(Rebuild).await.unwrap();
        table.wait_for(&1, ms(5_000)).await.unwrap();
        assert_eq!(log.values().get(&1), Some(&7));
    });
}

/// Starts a node without projections. Unlike one of a simulation, it logs to this thread.
async fn start_on(disk: &MemoryDisk, epoch: Instant) -> Member {
    let clock = move || UNIX_EPOCH + HOUR + epoch.elapsed();
    let system = System::builder("node").wall_clock(clock).build();
    let builder = shards(1)(0, Cluster::builder());
    let builder = builder.storage(MemoryStorage::with_disk(disk), MemoryStorage::default());

    let cluster = builder.start(&system).await.expect("the node starts");
    let member = Member::start(cluster, DurableConfig::default(), &[], Arc::default());
    member.await.expect("the ledgers start")
}

/// Why a projection does not handle its items.
#[derive(Debug, Clone, Copy)]
enum Obstacle {
    Rollback,
    Pause,
    Failure,
    SlowHandler,
}

async fn hold_up_an_erasure(obstacle: Obstacle, cause: &str, remedy: &str) {
    let disk = MemoryDisk::default();
    let epoch = Instant::now();
    let mut node = start_on(&disk, epoch).await;
    let audit = node.recorder("audit").attempt_timeout(HOUR);
    let audit = node.cluster.project(audit).await.unwrap();
    audit.wait_for(&1, HOUR).await.unwrap();

    let mut patience = ms(25_000);
    match obstacle {
        Obstacle::Rollback => {
            node.cluster.system().shutdown().await.unwrap();
            node = start_on(&disk, epoch).await;
        }
        Obstacle::Pause => node.control("audit", Pause).await,
        Obstacle::Failure => node.world.lock().broken = Some(((1, 1), Flaw::Error)),
        Obstacle::SlowHandler => {
            node.world.lock().work = ms(290_000);
            patience = ms(550_000);
        }
    }

    let logs = Logs::capture(Filter::Level(Level::WARN));
    let reports = || logs.count(&["holds up the erasure", "audit", cause, remedy]);
    book_and_close(&node).await;
    sleep(patience / 4).await;
    assert_eq!(reports(), 0, "{obstacle:?}");

    sleep(patience * 3 / 4).await;
    assert!(reports() > 0, "{obstacle:?}: {:?}", logs.take());

    match obstacle {
        Obstacle::Rollback => {
            let status = node.status("audit").await.unwrap();
            assert!(status.error.unwrap().contains(remedy));
            node.control("audit", Remove).await;
        }
        Obstacle::Pause => node.control("audit", Resume).await,
        Obstacle::Failure => node.world.lock().broken = None,
        Obstacle::SlowHandler => node.world.lock().work = ms(0),
    }

    // The delays between the attempts to erase the event double.
    logs.clear();
    sleep(patience).await;
    assert_eq!(reports(), 0, "{obstacle:?}");

    let later = node.cluster.project(node.recorder("later")).await.unwrap();
    later.wait_for(&1, HOUR).await.unwrap();
    assert_eq!(node.items("later", 1), [(2, Change::Deleted)]);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn projection_that_holds_up_an_erasure_is_reported_with_a_remedy() {
    for (obstacle, cause, remedy) in [
        (Obstacle::Rollback, "does not run", "remove ledgers audit"),
        (Obstacle::Pause, "is paused", "resume ledgers audit"),
        (Obstacle::Failure, "is failing", "projections list"),
        (Obstacle::SlowHandler, "is behind", "concurrency"),
    ] {
        testkit::run(0, async |_| {
            hold_up_an_erasure(obstacle, cause, remedy).await
        });
    }
}
