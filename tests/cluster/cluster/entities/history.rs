//! What durable entities keep: history, keys, deletion, retention and large snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join;
use greenroom::durable::ProjectionAction::{Pause, Remove, Resume};
use greenroom::durable::{Change, DurableConfig, DurableEntity, Update};
use greenroom::prelude::*;
use tokio::time::sleep;

use crate::ledger::{
    HOUR, Ledger, LedgerCalls as _, Member, Note, NoteCalls as _, TextLedger, add_projection,
    assert_error, begin, events, ledgers, ms, projected, restart, shards, skip,
};
use crate::shop::simulation;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn all_events_stay_and_are_read_by_page_on_a_node_that_hosts_nothing() {
    let setup = async |cluster: Cluster| {
        let ledgers = match cluster.node().name() {
            "n0" => cluster.durable::<Ledger>(|_| Ledger(String::new())).await,
            _ => cluster.durable_client::<Ledger>().await,
        };
        ledgers.expect("the store opens")
    };

    let simulation = simulation(3, setup).configure(shards(2));
    simulation.run(0..1, async |sim| {
        let client = sim.node(1).await;
        let cluster = sim.cluster(1).await;
        let ledger = client.get(&1);
        let started_at = cluster.system().wall_time();
        let mut subscriber = ledger.subscribe();
        assert_eq!(subscriber.next().await, Ok(Update::State(0)));

        for first in (1..=250).step_by(10) {
            let amounts = (first..first + 10).map(|number| 2 * number).collect();
            ledger.append(amounts).await.unwrap();
        }

        // The text of this key starts with that of the other one.
        client.get(&10).append(vec![7]).await.unwrap();
        let times = started_at - ms(1)..=cluster.system().wall_time();
        sleep(ms(2_000)).await;

        for (after, limit, last) in [(0, 1_000, 250), (0, 7, 7), (99, 2, 101), (245, 7, 250)] {
            let page = client.history(&1, after, limit).await.unwrap();
            assert!(
                page.iter().all(|entry| times.contains(&entry.time)),
                "{page:?}"
            );

            let page = Vec::from_iter(page.iter().map(|entry| (entry.number, entry.event)));
            assert_eq!(
                page,
                Vec::from_iter((after + 1..=last).map(|number| (number, 2 * number)))
            );
        }

        for (key, after, limit) in [(1, 250, 7), (1, u64::MAX, 7), (1, 0, 0), (2, 0, 7)] {
            assert_eq!(client.history(&key, after, limit).await, Ok(Vec::new()));
        }

        for number in 1..=250 {
            assert_eq!(subscriber.next().await, Ok(Update::Event(2 * number)));
        }

        let later = cluster.durable_client::<TextLedger>().await.unwrap();
        let migrated = later.history(&1, 2, 1).await.unwrap();
        assert_eq!(migrated[0].event, "6 cents");
    });
}

/// Returns all keys in ascending order, after reading them in pages of `limit`.
async fn list<E: DurableEntity<Key = u32>>(
    entities: &DurableEntities<E>,
    limit: usize,
) -> Vec<u32> {
    let mut keys = Vec::new();
    loop {
        let page = entities.keys(keys.last(), limit).await;
        let page = page.expect("the store is available");
        assert!(page.len() <= limit, "{page:?}");
        assert!(!page.iter().any(|key| keys.contains(key)), "{page:?}");

        keys.extend_from_slice(&page);
        if page.len() < limit {
            keys.sort_unstable();
            return keys;
        }
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn keys_of_the_entities_that_have_a_state_are_listed_by_page() {
    let setup = async |cluster: Cluster| {
        let ledgers = cluster.durable::<Ledger>(|_| Ledger(String::new())).await;
        let notes = cluster.durable::<Note>(|_| Note).await;
        (ledgers.expect("a new type"), notes.expect("a new type"))
    };

    // With 32 shards, some are empty. With 2, each has several pages.
    for count in [2, 32] {
        let simulation = simulation(1, setup).configure(shards(count));
        simulation.run(0..1, async |sim| {
            let node = sim.node(0).await;
            let ledgers = &node.0;
            let notes = &node.1;
            assert!(list(ledgers, 7).await.is_empty());

            for key in 0..40_u32 {
                let ledger = ledgers.get(&key);
                let note = notes.get(&key);

                // The keys from 36 on are only read or deleted.
                if key < 36 {
                    ledger.append(vec![1]).await.unwrap();
                    note.jot(1, 0).await.unwrap();
                }

                ledger.total().await.unwrap();
                note.recall().await.unwrap();

                if key.is_multiple_of(3) {
                    ledger.close().await.unwrap();
                    note.tear().await.unwrap();
                }
            }

            ledgers.get(&3).append(vec![1]).await.unwrap();
            notes.get(&3).jot(1, 0).await.unwrap();

            let expected =
                Vec::from_iter((0..36_u32).filter(|key| !key.is_multiple_of(3) || *key == 3));
            for limit in [1, 7, 1_000] {
                assert_eq!(list(ledgers, limit).await, expected, "limit {limit}");
                assert_eq!(list(notes, limit).await, expected, "limit {limit}");
            }
        });
    }
}

#[test]
fn deletion_leaves_nothing_but_the_number_of_the_last_event() {
    let config = DurableConfig::default().snapshot_interval(4);
    // The paused projection keeps the events in the store, where nothing may reveal them.
    ledgers(1, config, &["audit"]).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.book(1, 1..=4).await;
        node.control("audit", Pause).await;

        let ledger = node.ledgers.get(&1);
        let mut waiting = ledger.subscribe();
        let mut late = ledger.subscribe();
        assert_eq!(late.next().await, Ok(Update::State(10)));

        node.book(1, [5]).await;
        assert_eq!(waiting.next().await, Ok(Update::State(15)));

        ledger.append_after(ms(1_000)).await.unwrap();

        assert_error(ledger.close_and_append().await, "after `delete`");
        assert_eq!(ledger.total().await, Ok((15, true)));
        assert_eq!(node.history(1).await, events(1..=5));

        let close = async {
            sleep(ms(20)).await;
            ledger.close().await
        };
        let (update, closed) = join(waiting.next(), close).await;
        assert_eq!((update, closed), (Ok(Update::State(0)), Ok(())));
        assert_eq!(late.next().await, Ok(Update::State(0)));
        assert!(node.history(1).await.is_empty());
        assert_eq!(node.ledgers.keys(None, 10).await, Ok(Vec::new()));

        sleep(ms(1_500)).await;
        assert_eq!(ledger.total().await, Ok((0, false)));

        // The deletion has the number 6. A second one finds nothing to delete.
        let node = restart(sim).await;
        let ledger = node.ledgers.get(&1);
        assert_eq!(ledger.total().await, Ok((0, false)));

        ledger.close().await.unwrap();
        node.book(1, [7]).await;
        let first = node.ledgers.history(&1, 0, 1).await.unwrap();
        assert_eq!((first[0].number, first[0].event), (7, 7));

        let node = restart(sim).await;
        assert_eq!(node.ledgers.get(&1).total().await, Ok((7, false)));
        assert_eq!(node.history(1).await, events([7]));
    });
}

#[test]
fn state_after_a_deletion_is_loaded_with_any_number_of_timers() {
    let setup =
        async |cluster: Cluster| cluster.durable::<Note>(|_| Note).await.expect("a new type");
    let simulation = simulation(1, setup).configure(shards(2));
    simulation.run(0..1, async |sim| {
        // The timers move the end of a load's first page across the other records.
        let notes = sim.node(0).await;
        for timers in 0..20 {
            let note = notes.get(&timers);
            note.jot(1, 0).await.unwrap();
            note.tear().await.unwrap();
            assert_eq!(note.recall().await, Ok(0));
            note.jot(2, timers).await.unwrap();
        }

        let notes = restart(sim).await;
        for timers in 0..20 {
            assert_eq!(notes.get(&timers).recall().await, Ok(2), "{timers} timers");
        }
    });
}

#[test]
fn deleted_events_are_erased_once_all_projections_have_handled_them() {
    ledgers(1, DurableConfig::default(), &["first"]).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.book(1, [1]).await;
        node.control("first", Pause).await;
        node.book(1, [2]).await;
        node.ledgers.get(&1).close().await.unwrap();
        node.book(1, [4]).await;

        let all = [events(1..=2), vec![(3, Change::Deleted)], events([4])].concat();

        skip(sim, 2 * HOUR).await;
        add_projection(sim, node.recorder("second")).await;
        assert_eq!(projected(sim, "second", 1).await, all);

        node.control("first", Resume).await;
        assert_eq!(projected(sim, "first", 1).await, all);

        skip(sim, HOUR).await;
        add_projection(sim, node.recorder("third")).await;
        assert_eq!(projected(sim, "third", 1).await, all[2..]);
    });
}

fn retention() -> DurableConfig {
    DurableConfig::default()
        .snapshot_interval(10)
        .event_retention(10 * MINUTE)
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn retention_deletes_the_events_in_a_snapshot_after_its_time() {
    // The second number is more than one write deletes.
    for count in [20, 12_000] {
        ledgers(1, retention(), &[]).run(0..1, async |sim| {
            let node = begin(sim).await;
            let last = count + 5;
            node.book(1, 1..=count).await;
            node.book(1, count + 1..=last).await;
            skip(sim, 9 * MINUTE).await;
            assert!(node.history(1).await == events(1..=last), "deleted early");

            skip(sim, MINUTE).await;
            assert_eq!(node.history(1).await, events(count + 1..=last));

            let node = restart(sim).await;
            let sum = last * (last + 1) / 2;
            assert_eq!(node.ledgers.get(&1).total().await, Ok((sum, false)));

            add_projection(sim, node.recorder("strict")).await;
            add_projection(sim, node.recorder("lenient").start_at_oldest()).await;
            assert_eq!(projected(sim, "lenient", 1).await, events(count + 1..=last));

            let strict = node.ledgers.projection("strict");
            assert_error(strict.wait_for(&1, ms(200)).await, "`start_at_oldest`");
            assert!(node.items("strict", 1).is_empty());

            // A cluster with a failing projection does not settle.
            node.control("strict", Pause).await;
        });
    }
}

#[test]
fn events_that_an_earlier_retention_has_left_are_deleted_after_the_next_snapshot() {
    let config = |event_retention| {
        DurableConfig::default()
            .event_retention(event_retention)
            .snapshot_interval(10)
    };

    for (first, second) in [(HOUR, None), (HOUR * 8_760, Some(HOUR))] {
        ledgers(1, config(Some(first)), &[]).run(0..1, async |sim| {
            begin(sim).await.book(1, 1..=10).await;
            for retention in [second, Some(HOUR)] {
                let start =
                    move |cluster| Member::start(cluster, config(retention), &[], Arc::default());
                sim.rolling_restart(start).await;
                skip(sim, HOUR * 2).await;
            }

            let node = sim.node(0).await;
            node.book(1, 11..=20).await;
            node.book(1, 21..=25).await;
            skip(sim, HOUR * 2).await;
            assert_eq!(node.history(1).await, events(21..=25), "{first:?}");
        });
    }
}

#[test]
fn retention_waits_for_a_paused_projection_and_for_an_absent_one_until_it_is_removed() {
    ledgers(1, retention(), &["audit"]).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.book(1, [1]).await;
        node.control("audit", Pause).await;
        node.book(1, 2..=20).await;
        node.book(1, 21..=25).await;
        skip(sim, 2 * HOUR).await;
        assert_eq!(node.history(1).await, events(1..=25));

        node.control("audit", Resume).await;
        assert_eq!(projected(sim, "audit", 1).await, events(1..=25));

        skip(sim, HOUR).await;
        assert_eq!(node.history(1).await, events(21..=25));

        let refused = node.ledgers.projection("audit").control(Remove).await;
        assert_error(refused, "still runs the projection");

        let world = Arc::clone(&node.world);
        let without =
            move |cluster: Cluster| Member::start(cluster, retention(), &[], Arc::clone(&world));
        sim.rolling_restart(without).await;

        let node = sim.node(0).await;
        let absent =
            || node.statistic("entities", "ledgers", "greenroom_entity_absent_projections");
        node.book(1, 26..=30).await;
        skip(sim, 2 * HOUR).await;
        assert_eq!(node.history(1).await, events(21..=30));
        assert_eq!(absent().await, 1);
        assert_eq!(
            node.status("audit").await.map(|status| status.remaining),
            Some(5)
        );

        node.control("audit", Remove).await;
        assert_eq!((node.status("audit").await, absent().await), (None, 0));

        skip(sim, HOUR).await;
        assert!(node.history(1).await.is_empty());
    });
}

/// The number of calls to the `apply` of [`Scroll`], which only one test uses.
static APPLIED: AtomicU64 = AtomicU64::new(0);

/// Returns 15 kB that depend on `index`, so that a wrong order of a snapshot's parts shows.
fn line(index: u32) -> String {
    format!("{index:05}").repeat(3_000)
}

struct Scroll;

#[entity(name = "scrolls", state = String, event = u32)]
impl Scroll {
    fn apply(text: &mut String, index: &u32) {
        APPLIED.fetch_add(1, Ordering::Relaxed);
        text.push_str(&line(*index));
    }

    #[message]
    fn inscribe(&self, index: u32, ctx: &mut EntityContext<Self>) {
        ctx.persist(index);
    }

    #[message]
    fn has_lines(&self, count: u32, ctx: &mut EntityContext<Self>) -> bool {
        *ctx.state() == (0..count).map(line).collect::<String>()
    }
}

#[test]
fn state_of_3_mb_is_loaded_from_its_snapshot() {
    let setup = async |cluster: Cluster| {
        // By default, such small events would not be worth a second snapshot.
        let config = DurableConfig::default().snapshot_interval(100);
        cluster
            .durable_with::<Scroll>(config, |_| Scroll)
            .await
            .expect("a new type")
    };
    let simulation = simulation(1, setup).configure(shards(2));
    simulation.run(0..1, async |sim| {
        let scroll = sim.node(0).await.get("a");
        for index in 0..205 {
            scroll.inscribe(index).await.unwrap();
        }

        APPLIED.store(0, Ordering::Relaxed);
        let scroll = restart(sim).await.get("a");
        assert_eq!(scroll.has_lines(205).await, Ok(true));
        assert_eq!(APPLIED.load(Ordering::Relaxed), 5);
    });
}
