//! Projections of durable entities: order, control, waiting, failing handlers and faults.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all, join3};
use greenroom::durable::ProjectionAction::{Pause, Rebuild, Resume};
use greenroom::durable::{
    Change, CommandError, DurableConfig, DurableEntity, FeedItem, Projection, ProjectionRef,
};
use greenroom::prelude::*;
use greenroom::resilience::Backoff;
use greenroom::testkit::ClusterFault::Stop;
use greenroom::testkit::Simulation;
use greenroom::unstable::cluster::ClusterExt;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::ledger::{
    Flaw, HOUR, Item, Ledger, LedgerCalls as _, Member, Note, SHARDS, Sim, TextLedger,
    add_projection, assert_error, begin, events, ledgers, ms, projected, restart, shards, skip,
};
use crate::shop::simulation;

fn audited(nodes: usize) -> Simulation<Member> {
    ledgers(nodes, DurableConfig::default(), &["audit"])
}

async fn metric(node: &Member, name: &str) -> u64 {
    let name = format!("greenroom_projection_{name}");
    node.statistic("projections", "ledgers/audit", &name).await
}

/// The key, the number and the event of each item that a projection has got.
type Texts = Arc<Mutex<Vec<(u32, u64, String)>>>;

/// Starts a projection that collects the events of `E`.
async fn collect<E>(cluster: &Cluster) -> (ProjectionRef<E>, Texts)
where
    E: DurableEntity<Key = u32, Event = String>,
{
    let texts = Texts::default();
    let shared = Arc::clone(&texts);
    let handler = move |item: FeedItem<E>| {
        if let Change::Event(text) = item.change {
            shared.lock().push((item.key, item.number, text));
        }
        ready(Ok(()))
    };

    let started = cluster.project(Projection::at_least_once("texts", handler));
    (started.await.expect("the projection starts"), texts)
}

#[test]
fn projection_that_is_added_later_gets_all_events_and_migrates_them() {
    ledgers(1, DurableConfig::default(), &[]).run(0..1, async |sim| {
        let node = begin(sim).await;
        // The restart finds a part of the feed in rows, and the rest in the tail.
        for number in 1..=110 {
            join_all((0..3).map(|key| node.book(key, [number]))).await;
        }

        assert_eq!(node.status("audit").await, None);
        let node = restart(sim).await;
        add_projection(sim, node.recorder("audit")).await;

        for key in 0..3 {
            node.book(key, 111..=400).await;
            assert_eq!(projected(sim, "audit", key).await, events(1..=400));
        }

        sim.settle().await;
        let status = node.status("audit").await.unwrap();
        let progress = (status.handled, status.remaining, status.lag_ms);
        assert_eq!((progress, status.shards), ((1_200, 0, 0), SHARDS));

        let runtime = node.cluster.entity_runtime().await.unwrap();
        assert_eq!(runtime.projections().await, Ok(vec![status]));

        let start = async |member: &Member| collect::<TextLedger>(&member.cluster).await;
        let (projection, texts) = sim.call(0, start).await.unwrap();
        projection.wait_for(&2, ms(5_000)).await.unwrap();
        assert!(texts.lock().contains(&(2, 7, "7 cents".to_owned())));
    });
}

#[test]
fn pause_stops_the_handlers_across_a_restart_and_a_rebuild_starts_again() {
    audited(1).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.world.lock().work = ms(200);
        join_all((0..4).map(|key| node.book(key, 1..=10))).await;
        sleep(ms(250)).await;
        node.control("audit", Pause).await;

        let handled = node.world.lock().seen.len();
        assert!((1..40).contains(&handled), "{handled}");
        assert_eq!(node.world.lock().finished, handled, "a handler still runs");

        let node = restart(sim).await;
        join_all((0..4).map(|key| node.book(key, [11]))).await;
        sleep(ms(500)).await;
        assert_eq!(node.world.lock().seen.len(), handled);

        let status = node.status("audit").await.unwrap();
        let handled = handled as u64;
        assert_eq!((status.handled, status.remaining), (handled, 44 - handled));
        assert_eq!(status.paused_shards, SHARDS);
        assert_eq!(metric(&node, "paused_shards").await, u64::from(SHARDS));

        node.world.lock().work = Duration::ZERO;
        for action in [Resume, Rebuild, Rebuild] {
            node.control("audit", action).await;
            for key in 0..4 {
                let items = projected(sim, "audit", key).await;
                assert_eq!(items, events(1..=11), "{action:?}");
            }

            node.control("audit", Pause).await;
            node.world.lock().seen.clear();
        }
    });
}

#[test]
fn wait_for_returns_after_the_handler_or_tells_why_not() {
    audited(1).run(0..1, async |sim| {
        let node = begin(sim).await;
        let wait = async |name: &str, millis: u64| {
            let result = node.ledgers.projection(name).wait_for(&1, ms(millis)).await;
            let is_expected = matches!(result, Ok(()) | Err(CommandError::Unavailable(_)));
            assert!(is_expected, "{result:?}");
            result
        };
        assert_eq!(wait("audit", 5_000).await, Ok(()));

        node.world.lock().work = ms(200);
        node.book(1, 1..=3).await;
        assert_error(wait("audit", 100).await, "\"audit\" has not caught up");
        assert_eq!(wait("audit", 5_000).await, Ok(()));
        assert_eq!(node.world.lock().finished, 3);
        assert_error(wait("other", 100).await, "does not run");

        node.control("audit", Pause).await;
        assert_eq!(wait("audit", 100).await, Ok(()));

        node.book(1, [4]).await;
        assert_error(wait("audit", 100).await, "is paused");

        let resume = async {
            sleep(ms(100)).await;
            node.control("audit", Resume).await;
        };
        assert_eq!(join(wait("audit", 5_000), resume).await.0, Ok(()));
        assert_eq!(node.items("audit", 1), events(1..=4));
    });
}

#[test]
fn wait_for_tells_of_a_failure_that_happens_while_it_waits() {
    audited(1).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.world.lock().work = ms(100);
        node.world.lock().broken = Some(((1, 1), Flaw::Error));
        node.book(1, [1]).await;

        let audit = node.ledgers.projection("audit");
        assert_error(audit.wait_for(&1, ms(1_000)).await, "out of ink");

        node.world.lock().broken = None;
    });
}

#[test]
fn wait_for_is_not_prolonged_by_later_callers() {
    audited(1).configure(shards(1)).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.world.lock().work = ms(400);
        node.book(1, 1..=6).await;

        let audit = node.ledgers.projection("audit");
        let later = async {
            sleep(ms(100)).await;
            node.book(1, 7..=60).await;
            sleep(ms(1_000)).await;
            join_all((0..8).map(|_| audit.wait_for(&1, ms(60_000)))).await
        };

        let (first, later) = join(audit.wait_for(&1, ms(10_000)), later).await;
        assert_eq!(first, Ok(()));
        assert_eq!(later, vec![Ok(()); 8]);
    });
}

#[test]
fn wait_for_ignores_a_later_item_that_fails_in_the_same_shard() {
    audited(1).configure(shards(1)).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.world.lock().broken = Some(((2, 1), Flaw::Error));
        node.book(1, [1]).await;
        node.book(2, [1]).await;
        sleep(ms(1_000)).await;

        let audit = node.ledgers.projection("audit");
        assert_eq!(audit.wait_for(&1, ms(3_000)).await, Ok(()));
        assert_error(audit.wait_for(&2, ms(3_000)).await, "is failing");

        node.world.lock().broken = None;
    });
}

#[test]
fn items_that_keep_timing_out_leave_a_handler_to_the_other_shards() {
    let simulation = ledgers(1, DurableConfig::default(), &[]).configure(shards(64));
    simulation.run(0..1, async |sim| {
        let node = begin(sim).await;
        let repaired_at = tokio::time::Instant::now() + ms(20_000);
        let hang = move |item: FeedItem<Ledger>| async move {
            if item.key >= 1_000 {
                tokio::time::sleep_until(repaired_at).await;
            }
            Ok(())
        };

        let projection = Projection::at_least_once("audit", hang).attempt_timeout(ms(2_000));
        add_projection(sim, projection.concurrency(2)).await;
        join(node.book(1_000, [1]), node.book(1_001, [1])).await;
        sleep(ms(3_000)).await;

        for key in 1..4 {
            node.book(key, [1]).await;
            let audit = node.ledgers.projection("audit");
            assert_eq!(audit.wait_for(&key, ms(200)).await, Ok(()));
            sleep(ms(700)).await;
        }
    });
}

async fn fail_and_recover(sim: &Sim, flaw: Flaw, reason: &str) {
    const OTHERS: u32 = 36;

    let node = begin(sim).await;
    node.world.lock().broken = Some(((0, 3), flaw));
    node.book(0, 1..=5).await;
    join_all((1..=OTHERS).map(|key| node.book(key, [1]))).await;
    sleep(ms(2_000)).await;

    assert_eq!(node.items("audit", 0), events(1..=2));
    let is_held = |key: &u32| node.items("audit", *key).is_empty();
    let held = (1..=OTHERS).filter(is_held).count() as u64;

    // About a sixth of them are in the same shard.
    assert!((1..18).contains(&held), "{held} entities are held up");
    let status = node.status("audit").await.expect("it is registered");
    assert_eq!(status.handled, 2 + u64::from(OTHERS) - held);
    assert_eq!((status.remaining, status.failing_shards), (3 + held, 1));
    assert!((2_000..3_000).contains(&status.lag_ms), "{status:?}");

    let error = status.error.expect("the failure is stored");
    assert!(error.contains("item 3 of ledgers/0"), "{error}");
    assert!(error.contains(reason), "{error}");

    for (name, value) in [("lag", 3 + held), ("lag_seconds", 2), ("failing_shards", 1)] {
        assert_eq!(metric(&node, name).await, value, "{name}");
    }

    assert!(metric(&node, "failures_total").await >= 3, "not retried");
    let audit = node.ledgers.projection("audit");
    let expected = format!("is failing: {error}");
    assert_error(audit.wait_for(&0, ms(100)).await, &expected);

    node.world.lock().broken = None;
    assert_eq!(projected(sim, "audit", 0).await, events(1..=5));

    sim.settle().await;
    assert!((1..=OTHERS).all(|key| node.items("audit", key) == events([1])));

    let status = node.status("audit").await.expect("it is registered");
    assert_eq!((status.remaining, status.failing_shards), (0, 0));
    assert_eq!(status.error, None);

    for name in ["lag", "lag_seconds", "failing_shards"] {
        assert_eq!(metric(&node, name).await, 0, "{name}");
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn failing_item_is_retried_and_reported_and_holds_up_only_its_shard() {
    for (flaw, reason) in [
        (Flaw::Error, "out of ink"),
        (Flaw::Panic, "out of paper"),
        (Flaw::Hang, "has not returned within 500ms"),
    ] {
        let simulation = match flaw {
            Flaw::Panic => audited(1).allow_panics(),
            Flaw::Error | Flaw::Hang => audited(1),
        };
        simulation.run(0..1, async |sim| fail_and_recover(sim, flaw, reason).await);
    }
}

struct Blob;

#[entity(name = "blobs", key = u32, state = usize, event = String)]
impl Blob {
    fn apply(size: &mut usize, event: &Self::Event) {
        *size += event.len();
    }

    #[message]
    fn grow(&self, len: usize, ctx: &mut EntityContext<Self>) {
        ctx.persist("x".repeat(len));
    }
}

fn idle<E: DurableEntity>(name: &str) -> Projection<E> {
    Projection::at_least_once(name, |_| ready(Ok(())))
}

#[test]
fn invalid_projection_is_refused_and_leaves_its_name_free() {
    audited(1).run(0..1, async |sim| {
        let test = async |node: &Member| {
            let cluster = &node.cluster;
            for (projection, reason) in [
                (idle::<Ledger>(""), "1 to 64"),
                (idle(&"a".repeat(65)), "1 to 64"),
                (idle("a/b"), "1 to 64"),
                (idle("a").concurrency(0), "must not be 0"),
                (idle("a").batch_size(0), "must not be 0"),
                (idle("a").attempt_timeout(ms(0)), "must not be 0"),
                (
                    idle("a").backoff(Backoff::exponential(ms(0)..=ms(1))),
                    "`backoff` is invalid",
                ),
                (idle("audit"), "already runs it"),
            ] {
                assert_error(cluster.project(projection).await, reason);
            }

            cluster.durable::<Note>(|_| Note).await.unwrap();
            cluster.project(idle::<Note>("a")).await.unwrap();

            cluster.durable_client::<Blob>().await.unwrap();
            assert_error(
                cluster.project(idle::<Blob>("a")).await,
                "start the entities",
            );

            let unknown = node.ledgers.projection("a").control(Pause).await;
            assert_error(unknown, "has no projection \"a\"");

            cluster.project(idle::<Ledger>("a")).await.unwrap();
        };

        sim.call(0, test).await.expect("the node is up");
    });
}

#[test]
fn events_that_exceed_a_page_are_all_projected_and_in_the_history() {
    // The small events let the pages grow before they reach the large ones.
    let lens = [vec![1_usize; 20], vec![300_000; 8], vec![2; 3]].concat();
    let expected = Vec::from_iter((1_u64..).zip(lens));
    let setup = async |cluster: Cluster| {
        let blobs = cluster.durable::<Blob>(|_| Blob).await.expect("a new type");
        (cluster, blobs)
    };

    let simulation = simulation(1, setup).configure(shards(1));
    simulation.run(0..1, async |sim| {
        let test = async |(cluster, blobs): &(Cluster, DurableEntities<Blob>)| {
            for &(_, len) in &expected {
                for key in 0..2 {
                    blobs.get(&key).grow(len).await.unwrap();
                }
            }

            let (projection, texts) = collect::<Blob>(cluster).await;
            for key in 0..2 {
                projection.wait_for(&key, ms(5_000)).await.unwrap();
                let history = blobs.history(&key, 0, 100).await.unwrap();
                let history = history
                    .iter()
                    .map(|entry| (entry.number, entry.event.len()));
                assert_eq!(Vec::from_iter(history), expected);

                let texts = texts.lock();
                let items = texts.iter().filter(|text| text.0 == key);
                assert_eq!(
                    Vec::from_iter(items.map(|item| (item.1, item.2.len()))),
                    expected
                );
            }
        };

        sim.call(0, test).await.expect("the node is up");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn each_node_projects_its_own_entities_and_any_node_can_pause_them() {
    audited(3).run(0..1, async |sim| {
        // The shards must have stopped moving.
        sleep(ms(2_000)).await;
        let node = begin(sim).await;
        let mut owners = BTreeSet::new();
        for key in 0..24 {
            node.book(key, [1]).await;
            assert_eq!(projected(sim, "audit", key).await, events([1]));

            let owner = node.ledgers.get(&key).locate().await.unwrap();
            let world = node.world.lock();
            let seen = world.seen.last().unwrap();
            assert_eq!((seen.key, &seen.node), (key, &owner));

            owners.insert(owner);
        }

        assert!(owners.len() > 1, "{owners:?}");

        sim.node(1).await.control("audit", Pause).await;
        join_all((0..24).map(|key| node.book(key, [2]))).await;
        sleep(ms(300)).await;

        let status = sim.node(2).await.status("audit").await.unwrap();
        assert_eq!((status.handled, status.remaining), (24, 24));
    });
}

/// Returns what the command `number` of the seeded test does to each entity.
const fn scripted(number: u64) -> Item {
    match number % 7 {
        0 => (number, Change::Deleted),
        _ => (number, Change::Event(number)),
    }
}

/// Repeats each of the first `count` commands for the entity `key` until it is acknowledged.
async fn follow_script(sim: &Sim, key: u32, count: u64) {
    for number in 1..=count {
        let request = async |node: &Member| {
            let call = match scripted(number).1 {
                Change::Event(amount) => node.ledgers.get(&key).append(vec![amount]),
                Change::Deleted => node.ledgers.get(&key).close(),
            };
            call.request_id(number.to_string()).await
        };
        sim.retry(request).await;
        sleep(ms(100)).await;
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn projection_misses_and_reorders_nothing_under_random_faults() {
    const KEYS: u32 = 8;
    const COMMANDS: u64 = 34;

    let config = DurableConfig::default()
        .snapshot_interval(4)
        .event_retention(ms(20));
    ledgers(3, config, &["audit"]).run(0..1, async |sim| {
        // The handler is slow, so that deletions become due for events that it has yet to get.
        begin(sim).await.world.lock().work = ms(100);
        let stop = async {
            sleep(ms(500 + sim.seed() % 7 * 500)).await;
            let node = (sim.seed() % 3) as usize;
            sim.inject_for(Stop(node), ms(500)).await;
        };
        let load = join_all((0..KEYS).map(|key| follow_script(sim, key, COMMANDS)));
        join3(sim.inject_random_faults(ms(5_000)), stop, load).await;
        sim.settle().await;

        for key in 0..KEYS {
            let items = projected(sim, "audit", key).await;
            let mut previous = 0;

            // After a move, the projection can go back, but it never jumps ahead.
            for item in &items {
                assert!(item.0 <= previous + 1, "entity {key} has a gap: {items:?}");
                assert_eq!(*item, scripted(item.0), "entity {key}");
                previous = item.0;
            }

            assert_eq!(previous, COMMANDS, "entity {key}");
        }

        // The retention must have survived the faults too. The last snapshot includes 32 items.
        skip(sim, HOUR).await;
        let node = sim.node(0).await;
        for key in 0..KEYS {
            assert_eq!(node.history(key).await, events(33..=COMMANDS));
        }

        let status = node.status("audit").await.unwrap();
        assert_eq!(status.handled, u64::from(KEYS) * COMMANDS);
        assert_eq!((status.remaining, status.error), (0, None));
    });
}
