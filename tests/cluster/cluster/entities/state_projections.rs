//! Projections of the states of entities that have no events.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, join3};
use greenroom::cluster::ClusterError;
use greenroom::codec::{CodecError, Stored};
use greenroom::durable::ProjectionAction::{Pause, Rebuild, Resume};
use greenroom::durable::{
    Change, DurableConfig, FeedItem, Projection, ProjectionAction, ProjectionStatus,
};
use greenroom::prelude::*;
use greenroom::testkit::{SimulatedCluster, Simulation};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::ledger::{Note, NoteCalls as _, assert_error, ms, restart, shards};

/// The value of each note that exists.
pub(crate) type Values = BTreeMap<u32, u64>;

/// The key, the revision and the state of a [`FeedItem`].
type Item = (u32, u64, Option<u64>);

/// The items that a projection has got.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<Item>>>);

impl Log {
    /// Returns the projection "table", whose handler takes `work` after it has noted an item.
    pub(crate) fn projection(&self, work: Duration) -> Projection<Note> {
        let log = self.clone();
        Projection::at_least_once("table", move |item: FeedItem<Note>| {
            log.0.lock().push((item.key, item.number, value_of(&item)));
            async move {
                sleep(work).await;
                Ok(())
            }
        })
    }

    /// Returns the table of a handler that ignores late revisions.
    pub(crate) fn values(&self) -> Values {
        let mut items = self.0.lock().clone();
        items.sort_unstable();
        let latest = BTreeMap::from_iter(items.into_iter().map(|item| (item.0, item.2)));
        let values = latest.into_iter();
        values
            .filter_map(|(key, value)| Some((key, value?)))
            .collect()
    }
}

const fn value_of(item: &FeedItem<Note>) -> Option<u64> {
    match item.change {
        Change::State(value) => Some(value),
        Change::Deleted => None,
        Change::Event(ref event) => match *event {},
    }
}

/// A read model that ignores the revisions, so it depends on the order of its messages.
struct Board;

#[entity(name = "boards", key = u32, state = Values)]
impl Board {
    #[message]
    fn pin(&self, key: u32, value: Option<u64>, ctx: &mut EntityContext<Self>) {
        match value {
            Some(value) => ctx.state_mut().insert(key, value),
            None => ctx.state_mut().remove(&key),
        };
    }

    #[message]
    fn wipe(&self, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().clear();
    }

    #[message]
    fn pinned(&self, ctx: &mut EntityContext<Self>) -> Values {
        ctx.state().clone()
    }
}

/// A later release of [`Note`], whose state is a text.
struct TextNote;

#[entity(name = "notes", key = u32, state = String)]
impl TextNote {
    const STATE_VERSION: u32 = 2;

    fn migrate_state(state: Stored<'_>) -> Result<String, CodecError> {
        state.decode().map(|value: u64| format!("{value} cents"))
    }

    #[message]
    fn text(&self, ctx: &mut EntityContext<Self>) -> String {
        ctx.state().clone()
    }
}

struct Node {
    cluster: Cluster,
    notes: DurableEntities<Note>,
    boards: DurableEntities<Board>,
}

type Sim = SimulatedCluster<Node>;

const BOTH: &[&str] = &["table", "board"];

/// Runs `test` with two shards. The nodes start the `projections`, which are some of [`BOTH`].
fn simulate(
    nodes: usize,
    config: DurableConfig,
    projections: &'static [&'static str],
    test: impl AsyncFn(&Sim, &Log),
) {
    let log = Log::default();
    let shared = log.clone();
    let setup = async move |cluster: Cluster| {
        let boards = cluster.durable(|_| Board).await?;
        let notes = cluster.durable_with(config.clone(), |_| Note).await?;
        for &name in projections {
            let projection = match name {
                "table" => shared.projection(ms(30)),
                _ => Projection::to_entities(name, |item: FeedItem<Note>, outbox| {
                    outbox.send::<Board>(&0).pin(item.key, value_of(&item));
                    Ok(())
                }),
            };
            cluster.project(projection.batch_size(4)).await?;
        }
        Ok::<_, ClusterError>(Node {
            cluster,
            notes,
            boards,
        })
    };

    let simulation = Simulation::new(nodes, setup).configure(shards(2));
    simulation.repeat_every(0).run(0..1, async |sim| {
        log.0.lock().clear();
        test(sim, &log).await;
    });
}

/// Sets the note `key` to `value` once, or deletes it if that is a multiple of 4.
async fn write(sim: &Sim, key: u32, value: u64) {
    let request = async |node: &Node| {
        let call = match value % 4 {
            0 => node.notes.get(&key).tear(),
            _ => node.notes.get(&key).jot(value, 0),
        };
        call.request_id(value.to_string()).await
    };
    sim.retry(request).await;
}

/// Writes the values from 1 to `last(key)` to each of `keys` notes, and returns what remains.
async fn load(sim: &Sim, keys: u32, last: impl Fn(u64) -> u64, pause: Duration) -> Values {
    let notes = (0..keys).map(|key| (key, last(key.into())));
    join_all(notes.clone().map(async |(key, last)| {
        for value in 1..=last {
            write(sim, key, value).await;
            sleep(pause).await;
        }
    }))
    .await;
    notes.filter(|(_, last)| !last.is_multiple_of(4)).collect()
}

async fn control(sim: &Sim, name: &str, action: ProjectionAction) {
    sim.retry(async |node: &Node| node.notes.projection(name).control(action).await)
        .await;
}

async fn status(sim: &Sim, name: &str) -> ProjectionStatus {
    let status = async |node: &Node| node.notes.projection(name).status().await;
    sim.retry(status).await.expect("it is registered")
}

async fn add_table(sim: &Sim, log: &Log) {
    let start = async |node: &Node| {
        node.cluster
            .project(log.projection(ms(5)).batch_size(8))
            .await
    };
    let started = sim.call(0, start).await.expect("the node is up");
    started.expect("the projection starts");
}

async fn assert_both_have(sim: &Sim, log: &Log, expected: &Values) {
    sim.settle().await;
    assert_eq!(log.values(), *expected);

    let pinned = async |node: &Node| node.boards.get(&0).pinned().await;
    assert_eq!(sim.retry(pinned).await, *expected);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn read_models_end_equal_to_the_states_after_a_rebuild_under_random_faults() {
    simulate(3, DurableConfig::default(), BOTH, async |sim, log| {
        let rebuild = async {
            sleep(ms(1_000 + sim.seed() % 5 * 500)).await;

            // A rebuild that has failed starts again with the pause.
            for attempt in 0.. {
                join_all(BOTH.iter().map(|name| control(sim, name, Pause))).await;
                log.0.lock().clear();
                let id = format!("wipe-{attempt}");
                let wipe = async |node: &Node| node.boards.get(&0).wipe().request_id(&id).await;
                sim.retry(wipe).await;

                let rebuild = async |node: &Node| {
                    node.notes.projection("table").control(Rebuild).await?;
                    node.notes.projection("board").control(Rebuild).await
                };
                if sim.call(attempt % 3, rebuild).await == Some(Ok(())) {
                    break;
                }
            }
        };

        // The first notes do not change after the rebuild.
        let load = load(sim, 24, |key| 1 + key * key / 13, ms(100));
        let ((), (), expected) = join3(sim.inject_random_faults(ms(5_000)), rebuild, load).await;

        // An attempt to pause may have arrived late.
        sim.settle().await;
        join_all(BOTH.iter().map(|name| control(sim, name, Resume))).await;
        assert_both_have(sim, log, &expected).await;
    });
}

#[test]
fn new_projection_includes_unchanged_entities_and_wait_for_covers_them() {
    simulate(1, DurableConfig::default(), &[], async |sim, log| {
        let expected = load(sim, 100, |key| 1 + key % 5, ms(0)).await;
        add_table(sim, log).await;

        let table = sim.node(0).await.notes.projection("table");
        for (key, value) in &expected {
            table.wait_for(key, ms(5_000)).await.unwrap();
            assert_eq!(log.values().get(key), Some(value));
        }

        // Without a projection, the commands have written no feed.
        sim.settle().await;
        let status = status(sim, "table").await;
        assert_eq!(
            (status.handled, status.deleted, status.scanning_shards),
            (0, 0, 0)
        );

        // The deleted notes have items too.
        assert_eq!(log.0.lock().len(), 100);

        for (value, state) in [(7, Some(7)), (8, None), (9, Some(9))] {
            control(sim, "table", Pause).await;
            write(sim, 0, value).await;
            assert_error(table.wait_for(&0, ms(100)).await, "is paused");

            control(sim, "table", Resume).await;
            table.wait_for(&0, ms(5_000)).await.unwrap();
            assert_eq!(log.0.lock().last(), Some(&(0, value - 5, state)));
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn revisions_never_fall_in_a_projection_that_is_behind() {
    for size in [1, 2_000, 16 << 20] {
        let config = DurableConfig::default().projection_buffer_size(size);
        simulate(1, config, BOTH, async |sim, log| {
            let expected = load(sim, 8, |key| 40 + key, ms(10)).await;
            assert_both_have(sim, log, &expected).await;

            let mut revisions = BTreeMap::new();
            for &(key, revision, state) in &*log.0.lock() {
                let previous = revisions.insert(key, revision).unwrap_or(0);
                assert!(
                    previous <= revision,
                    "{key}: {previous}, {revision}, buffer {size}"
                );
                assert_eq!(state, (!revision.is_multiple_of(4)).then_some(revision));
            }
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn feed_keeps_only_what_the_slowest_projection_lacks() {
    simulate(1, DurableConfig::default(), BOTH, async |sim, log| {
        sim.settle().await;
        control(sim, "table", Pause).await;
        let expected = load(sim, 20, |_| 101, ms(0)).await;
        sim.settle().await;
        assert_eq!(status(sim, "table").await.deleted, 0);

        restart(sim).await;
        control(sim, "table", Resume).await;
        assert_both_have(sim, log, &expected).await;

        // The latest entries stay in the tails of the shards.
        let status = status(sim, "table").await;
        assert_eq!((status.handled, status.remaining), (2_020, 0));
        assert!(status.deleted > 1_500, "{status:?}");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn feed_does_not_grow_with_a_projection_of_either_mode() {
    for names in BOTH.chunks(1) {
        simulate(1, DurableConfig::default(), names, async |sim, _| {
            sim.settle().await;
            load(sim, 20, |_| 101, ms(0)).await;
            sim.settle().await;

            let status = status(sim, names[0]).await;
            assert_eq!((status.handled, status.remaining), (2_020, 0));
            assert!(status.deleted > 1_500, "{status:?}");
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn busy_entity_is_projected_once_for_several_changes_and_a_quiet_one_at_once() {
    simulate(1, DurableConfig::default(), &[], async |sim, log| {
        let projection = log.projection(ms(0));
        let start = async move |node: &Node| node.cluster.project(projection).await;
        sim.call(0, start).await.unwrap().unwrap();
        sim.settle().await;

        write(sim, 1, 7).await;
        sleep(ms(5)).await;
        assert_eq!(log.values(), Values::from([(1, 7)]));

        let start = Instant::now();
        let expected = load(sim, 2, |_| 201, ms(1)).await;
        let intervals = start.elapsed().as_millis() as usize / 25;
        sim.settle().await;

        assert_eq!(log.values(), expected);
        let items = log.0.lock().len();
        assert!(items <= 2 * intervals + 10, "{items} in {intervals}");
    });
}

#[test]
fn projection_migrates_old_states() {
    simulate(1, DurableConfig::default(), &[], async |sim, log| {
        write(sim, 1, 7).await;
        let shared = log.clone();
        let handler = move |item: FeedItem<TextNote>| {
            assert_eq!(item.change, Change::State("7 cents".to_owned()));
            shared.0.lock().push((item.key, item.number, None));
            ready(Ok(()))
        };

        let projection = Projection::at_least_once("texts", handler);
        let start = async move |node: &Node| node.cluster.project(projection).await;
        let texts = sim.call(0, start).await.unwrap().unwrap();
        texts.wait_for(&1, ms(5_000)).await.unwrap();
        assert_eq!(*log.0.lock(), [(1, 1, None)]);
    });
}
