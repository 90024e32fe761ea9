//! Each change that the codec guide lists, against each kind of stored request and outcome.

use std::time::Duration;

use futures::future::{join, try_join_all};
use greenroom::codec::{self, CodecError, Stored};
use greenroom::durable::{CommandError, EntityRef, Schedule, StepError, TaskOutcome};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaError, SagaName, SagaSignal, Sagas, StepContext};
use greenroom::testkit::{ClusterFault, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::saga::SagasExt;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::ledger::{HOUR, assert_error, ms, shards};

const CONTINUE: SagaSignal<()> = SagaSignal::new("continue");

/// The first release. Each variant is one row of the table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Old {
    OptionField { cents: u8 },
    DefaultField { cents: u8 },
    FieldOrder { cents: u8, tip: u8 },
    VariantOrder,
    Optional(u8),
    Integer(u16),
    Rename { cents: u8 },
    Alias { cents: u8 },
    VariantAlias,
    Float(f32),
    CustomDefault { cents: u8 },
    Other,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum New {
    Inserted,
    VariantOrder,
    OptionField {
        cents: u8,
        note: Option<String>,
    },
    DefaultField {
        cents: u8,
        #[serde(default)]
        tip: u8,
    },
    FieldOrder {
        tip: u8,
        cents: u8,
    },
    Optional(Option<u8>),
    Integer(i64),
    Rename {
        #[serde(rename = "cents")]
        amount: u8,
    },
    Alias {
        #[serde(alias = "cents")]
        amount: u8,
    },
    #[serde(alias = "VariantAlias")]
    Renamed,
    Float(f64),
    CustomDefault {
        cents: u8,
        #[serde(default = "usual_tip")]
        tip: u8,
    },
    Other,
}

const fn usual_tip() -> u8 {
    2
}

/// The number of rows at the start of the table that also survive a rollback.
const REVERSIBLE: usize = 7;

/// Returns the same values in both releases.
fn table() -> Vec<(Old, New)> {
    let cents = 5;
    let amount = 5;
    vec![
        (
            Old::OptionField { cents },
            New::OptionField { cents, note: None },
        ),
        (
            Old::DefaultField { cents },
            New::DefaultField { cents, tip: 0 },
        ),
        (
            Old::FieldOrder { cents, tip: 1 },
            New::FieldOrder { tip: 1, cents },
        ),
        (Old::VariantOrder, New::VariantOrder),
        (Old::Optional(5), New::Optional(Some(5))),
        (Old::Integer(5), New::Integer(5)),
        (Old::Rename { cents }, New::Rename { amount }),
        (Old::Alias { cents }, New::Alias { amount }),
        (Old::VariantAlias, New::Renamed),
        (Old::Float(0.1), New::Float(0.1)),
        (
            Old::CustomDefault { cents },
            New::CustomDefault { cents, tip: 2 },
        ),
    ]
}

/// Returns the same text for values that differ only in the digits that an `f32` lacks.
fn text(value: &impl std::fmt::Debug) -> String {
    format!("{value:.6?}")
}

/// Defines a release whose values have the type `$value`. `$upgrade` reads one of version 1, and
/// the handlers have the further arguments `$extra`.
macro_rules! release {
    ($module:ident, $value:ty, $other:expr, $version:literal, $upgrade:expr, $($extra:ident)?) => {
        mod $module {
            use super::*;

            type Value = $value;

            const SIGNAL: SagaSignal<Value> = SagaSignal::new("value");

            fn read(stored: Stored<'_>) -> Result<Value, CodecError> {
                match stored.version() {
                    $version => stored.decode(),
                    _ => Ok($upgrade(stored.decode()?)),
                }
            }

            struct Book;

            #[entity(name = "books", state = Vec<Value>, event = Value)]
            impl Book {
                const COMMAND_VERSION: u32 = $version;
                const EVENT_VERSION: u32 = $version;
                const REPLY_VERSION: u32 = $version;

                fn apply(values: &mut Vec<Value>, value: &Value) {
                    values.push(value.clone());
                }

                fn migrate_event(event: Stored<'_>) -> Result<Value, CodecError> {
                    read(event)
                }

                fn migrate_command(command: Stored<'_>) -> Result<BookCommand, CodecError> {
                    #[derive(Serialize, Deserialize)]
                    enum First {
                        Note { value: Old },
                    }
                    let First::Note { value } = command.decode()?;
                    Ok(BookCommand::Note { $($extra: None,)? value: $upgrade(value) })
                }

                fn migrate_reply(
                    _: &BookCommand,
                    reply: Stored<'_>,
                ) -> Result<Option<Vec<u8>>, CodecError> {
                    codec::encode($version, &read(reply)?).map(Some)
                }

                #[message]
                fn note(
                    &self,
                    $($extra: Option<u8>,)?
                    value: Value,
                    ctx: &mut EntityContext<Self>,
                ) -> Value {
                    $(assert_eq!($extra, None);)?
                    ctx.persist(value.clone());
                    value
                }

                #[message]
                fn defer(&self, values: Vec<Value>, ctx: &mut EntityContext<Self>) {
                    $(let $extra = None;)?
                    for (row, value) in values.into_iter().enumerate() {
                        let sagas = SagaName::<_>::new("sagas");
                        ctx.start_saga(sagas, &format!("start {row}"), &value);
                        ctx.send::<Self>("messages").note($($extra,)? value.clone());
                        let timer = ctx.set_timer(row, Schedule::after(HOUR));
                        timer.note($($extra,)? value);
                    }
                }

                #[message]
                fn values(&self, ctx: &mut EntityContext<Self>) -> Vec<Value> {
                    ctx.state().clone()
                }
            }

            pub(super) async fn setup(cluster: Cluster) -> Result<(), Failure> {
                $(let $extra = None;)?
                let books = cluster.durable(|_| Book).await?;
                let compare = async |step: StepContext<Value>| {
                    assert_eq!(text(&step.signal(SIGNAL)?), text(&Some(step.input())));
                    assert_eq!(text(&step.output_of::<Value>("note")?), text(&Some(step.input())));
                    Ok(step.input().clone())
                };
                let key = |_: &StepContext<Value>| "steps".to_owned();
                let note = move |book: &EntityRef<Book>, step: &StepContext<Value>| {
                    book.note($($extra,)? step.input().clone())
                };
                let saga = SagaDefinition::builder("saga")
                    .version($version, read)
                    .migrate_results(|_, result| codec::encode($version, &read(result)?).map(Some))
                    .compensatable_on("note", [], &books, key, note, |book, _| book.values())
                    .wait_for(SIGNAL, ["note"], 10 * HOUR)
                    .wait_for(CONTINUE, ["value"], 10 * HOUR)
                    .retriable("compare", ["continue"], compare);
                cluster.sagas("sagas", saga.build()?).await?;
                let reply = SagaDefinition::builder("reply").version($version, read);
                let reply = reply.retriable_on("note", [], &books, key, note);
                cluster.sagas("replies", reply.build()?).await?;
                Ok(())
            }

            async fn handles(sim: &Sim) -> (DurableEntities<Book>, Sagas<Value, Value>) {
                let runtime = sim.cluster(0).await.entity_runtime().await.expect("it has started");
                let sagas = Sagas::client(&runtime, "sagas").version($version, read);
                (runtime.entities(), sagas)
            }

            /// Runs or repeats a saga whose result is the reply of an entity, without a hook.
            async fn reply(sim: &Sim, row: usize, value: &Value) -> Result<Value, Failure> {
                let runtime = sim.cluster(0).await.entity_runtime().await?;
                let sagas = Sagas::client(&runtime, "replies");
                let sagas = sagas.version($version, |result| result.unsupported());
                Ok(sagas.run(row.to_string(), value.clone()).await??)
            }

            /// Stores each kind of request for each of `values`, and crashes the node while the
            /// messages and the starts are undelivered.
            #[allow(dead_code, reason = "no release follows the last one")]
            pub(super) async fn store(sim: &Sim, values: &[Value]) -> ActorResult {
                $(let $extra = None;)?
                let (books, sagas) = handles(sim).await;
                for (row, value) in values.iter().enumerate() {
                    let note = books.get("calls").note($($extra,)? value.clone());
                    note.request_id(row.to_string()).await?;
                    reply(sim, row, value).await?;
                    for id in [format!("finished {row}"), format!("waiting {row}")] {
                        sagas.start(&id, value.clone()).await?;
                        sagas.signal(&id, SIGNAL, value.clone()).await?;
                    }
                    sagas.signal(format!("finished {row}"), CONTINUE, ()).await?;
                }
                sim.settle().await;
                let slow = ClusterFault::SlowDisk(0, ms(50));
                sim.inject(slow.clone());
                books.get("timers").defer(values.to_vec()).await?;
                sim.inject(ClusterFault::Crash(0));
                sim.heal(&slow);
                Ok(())
            }

            /// Checks that the requests that another release has stored have these `values`.
            pub(super) async fn check(sim: &Sim, values: &[Value]) -> ActorResult {
                $(let $extra = None;)?
                let (books, sagas) = handles(sim).await;
                for (row, value) in values.iter().enumerate() {
                    let (calls, id) = (books.get("calls"), row.to_string());
                    let note = |value| calls.note($($extra,)? value).request_id(&id);
                    assert_eq!(text(&note(value.clone()).await?), text(value));
                    assert_eq!(text(&reply(sim, row, value).await?), text(value));
                    assert_eq!(note($other).await, Err(CommandError::Conflict), "{value:?}");
                    for kind in ["finished", "waiting", "start"] {
                        let (id, case) = (format!("{kind} {row}"), format!("{kind}: {value:?}"));
                        let other = sagas.start(&id, $other).await;
                        assert!(matches!(other, Err(SagaError::DuplicateId)), "{case}");
                        sagas.start(&id, value.clone()).await.expect(&case);
                        sagas.signal(&id, SIGNAL, value.clone()).await.expect(&case);
                        let other = sagas.signal(&id, SIGNAL, $other).await;
                        assert!(matches!(other, Err(SagaError::SignalConflict)), "{case}");
                        sagas.signal(&id, CONTINUE, ()).await?;
                        assert_eq!(text(&sagas.result(&id).await??), text(value), "{case}");
                    }
                }
                for kind in ["calls", "messages", "timers"] {
                    assert_eq!(text(&books.get(kind).values().await?), text(&values), "{kind}");
                }
                Ok(())
            }

            /// Repeats the calls, and checks that each fails because the stored one is unreadable.
            #[allow(dead_code, reason = "only the first release needs it")]
            pub(super) async fn check_unreadable(sim: &Sim, values: &[Value]) {
                $(let $extra = None;)?
                let (books, _) = handles(sim).await;
                for (row, value) in values.iter().enumerate() {
                    let note = books.get("calls").note($($extra,)? value.clone());
                    let reply = note.request_id(row.to_string()).await;
                    assert_error(reply, "the earlier request with this ID");
                }
            }
        }
    };
}

/// Defines a release of two services, whose outcomes have the type `$value`. The node `n0` hosts
/// only the shelves, and `n1` only the readers.
macro_rules! services {
    ($module:ident, $value:ty, $version:literal, $upgrade:expr) => {
        mod $module {
            use super::*;

            type Value = $value;

            const LOOKUPS: SagaName<usize, Value> = SagaName::new("lookups");

            fn migrate(stored: Stored<'_>) -> Result<Option<Vec<u8>>, CodecError> {
                codec::encode($version, &$upgrade(stored.decode()?)).map(Some)
            }

            struct Shelf(Vec<Value>);

            #[entity(name = "shelves", state = ())]
            impl Shelf {
                const REPLY_VERSION: u32 = $version;

                fn migrate_reply(
                    _: &ShelfCommand,
                    reply: Stored<'_>,
                ) -> Result<Option<Vec<u8>>, CodecError> {
                    migrate(reply)
                }

                #[message]
                fn get(&self, row: usize) -> Value {
                    self.0[row].clone()
                }
            }

            /// It handles no outcomes while it has values of its own, so those stay in the store.
            struct Reader(Vec<Value>);

            #[entity(name = "readers", state = Vec<String>)]
            impl Reader {
                const REPLY_VERSION: u32 = $version;

                fn migrate_reply(
                    command: &ReaderCommand,
                    reply: Stored<'_>,
                ) -> Result<Option<Vec<u8>>, CodecError> {
                    match command {
                        ReaderCommand::Work { .. } => migrate(reply),
                        _ => Ok(None),
                    }
                }

                #[message]
                fn read(&self, row: usize, ctx: &mut EntityContext<Self>) {
                    ctx.ask::<Shelf>("shelf").get(row).then().got();
                    if !self.0.is_empty() {
                        ctx.run().work(row).then().got();
                        ctx.start_saga(LOOKUPS, &row.to_string(), &row).then().got();
                    }
                }

                #[task]
                async fn work(&self, row: usize) -> Result<Value, StepError> {
                    Ok(self.0[row].clone())
                }

                #[message]
                fn got(
                    &self,
                    outcome: TaskOutcome<Value>,
                    ctx: &mut EntityContext<Self>,
                ) -> Result<(), String> {
                    ctx.state_mut().push(text(&outcome));
                    self.0.is_empty().then_some(()).ok_or("not yet".to_owned())
                }

                #[message]
                fn outcomes(&self, ctx: &mut EntityContext<Self>) -> Vec<String> {
                    ctx.state().clone()
                }
            }

            pub(super) async fn setup(cluster: Cluster, values: Vec<Value>) -> ActorResult {
                if cluster.node().name() == "n0" {
                    cluster.durable(move |_| Shelf(values.clone())).await?;
                    return Ok(());
                }

                let results = values.clone();
                let get = async move |step: StepContext<usize>| Ok(results[*step.input()].clone());
                let lookup = SagaDefinition::builder("lookup")
                    .version($version, |input| input.decode())
                    .migrate_results(|_, result| migrate(result))
                    .retriable("get", [], get);
                cluster.sagas(LOOKUPS, lookup.build()?).await?;
                cluster.durable_client::<Shelf>().await?;
                cluster.durable(move |_| Reader(values.clone())).await?;
                Ok(())
            }

            /// Makes the reader of each row start its work, and returns what they have got so far.
            pub(super) async fn read(sim: &Sim, rows: usize) -> Vec<Vec<String>> {
                let readers = sim
                    .cluster(1)
                    .await
                    .durable_client::<Reader>()
                    .await
                    .unwrap();
                let reader = |row: usize| readers.get(&row.to_string());
                for row in 0..rows {
                    reader(row).read(row).timeout(HOUR).await.unwrap();
                }

                sleep(Duration::from_secs(20)).await;
                let outcomes = (0..rows).map(|row| reader(row).outcomes());
                try_join_all(outcomes).await.unwrap()
            }
        }
    };
}

/// A change that the codec cannot detect: euros become cents.
fn to_cents(old: Old) -> u32 {
    match old {
        Old::Integer(euros) => 100 * u32::from(euros),
        _ => 0,
    }
}

fn unchanged(old: Old) -> New {
    panic!("{old:?} was migrated although its version is the same")
}

release!(first, Old, Old::Other, 1, std::convert::identity::<Old>,);
release!(compatible, New, New::Other, 1, unchanged, extra);
release!(migrating, u32, 5, 2, to_cents,);

services!(first_services, Old, 1, std::convert::identity::<Old>);
services!(compatible_services, New, 1, unchanged);
services!(migrating_services, u32, 2, to_cents);

type Sim = SimulatedCluster<()>;

fn simulation(setup: impl AsyncFn(Cluster) -> Result<(), Failure> + 'static) -> Simulation<()> {
    let simulation = Simulation::new(1, setup);
    simulation.configure(shards(2)).repeat_every(0)
}

/// Restarts the crashed node with another release.
async fn deploy(sim: &Sim, setup: impl AsyncFn(Cluster) -> Result<(), Failure> + 'static) {
    let heal = async {
        sleep(Duration::from_secs(1)).await;
        sim.heal(&ClusterFault::Crash(0));
    };
    join(sim.rolling_restart(setup), heal).await;
}

/// Waits until the timers have fired, and the histories of the finished sagas have expired.
async fn wait(sim: &Sim) {
    sim.settle().await;
    sim.fast_forward(2 * HOUR).await;
    sim.settle().await;
}

#[test]
fn requests_are_the_same_after_each_compatible_change() {
    let (old, new): (Vec<_>, Vec<_>) = table().into_iter().unzip();
    simulation(first::setup).run(0..1, async |sim| {
        first::store(sim, &old).await.unwrap();
        deploy(sim, compatible::setup).await;
        wait(sim).await;
        compatible::check(sim, &new).await.unwrap();
    });
}

#[test]
fn requests_are_the_same_after_the_rollback_of_each_reversible_change() {
    let (old, new): (Vec<_>, Vec<_>) = table().into_iter().take(REVERSIBLE).unzip();
    simulation(compatible::setup).run(0..1, async |sim| {
        compatible::store(sim, &new).await.unwrap();
        deploy(sim, first::setup).await;
        wait(sim).await;
        first::check(sim, &old).await.unwrap();
    });
}

#[test]
fn requests_that_a_rollback_cannot_read_wait_for_the_next_upgrade() {
    let (old, new): (Vec<_>, Vec<_>) = table().into_iter().skip(REVERSIBLE).unzip();
    simulation(compatible::setup).run(0..1, async |sim| {
        compatible::store(sim, &new).await.unwrap();
        deploy(sim, first::setup).await;
        first::check_unreadable(sim, &old).await;
        sim.rolling_restart(compatible::setup).await;
        wait(sim).await;
        compatible::check(sim, &new).await.unwrap();
    });
}

#[test]
fn requests_of_an_earlier_version_pass_through_their_migrations() {
    simulation(first::setup).run(0..1, async |sim| {
        first::store(sim, &[Old::Integer(5)]).await.unwrap();
        deploy(sim, migrating::setup).await;
        wait(sim).await;
        migrating::check(sim, &[500]).await.unwrap();
    });
}

/// Stores an outcome of each kind for each `$stored` value, and deploys `$new` only for the
/// readers. Those outcomes, and a later reply of the old shelves, must then be as `$expected`.
macro_rules! check_outcomes {
    ($old:ident, $stored:expr, $new:ident, $expected:expr) => {{
        let stored = $stored.to_vec();
        let old = async move |cluster| $old::setup(cluster, stored.clone()).await;
        let new = async |cluster| $new::setup(cluster, Vec::new()).await;

        let simulation = Simulation::new(2, old).next_release(new);
        let simulation = simulation.configure(|_, node| node.voters([("n0", "n0:7000")]));
        let simulation = simulation.configure(shards(2)).repeat_every(0);
        simulation.run(0..1, async |sim| {
            let rows = $expected.len();
            assert_eq!($old::read(sim, rows).await.concat(), [""; 0]);

            sim.inject(ClusterFault::Upgrade(vec![1]));
            sleep(Duration::from_secs(60)).await;

            let expected = $expected.iter();
            let expected = expected.map(|value| vec![text(&TaskOutcome::Done(value)); 4]);
            assert_eq!($new::read(sim, rows).await, Vec::from_iter(expected));
        });
    }};
}

#[test]
fn outcomes_survive_each_change_on_nodes_that_host_only_one_side() {
    let (old, new): (Vec<_>, Vec<_>) = table().into_iter().unzip();
    check_outcomes!(first_services, old, compatible_services, new);
    check_outcomes!(
        compatible_services,
        new[..REVERSIBLE],
        first_services,
        old[..REVERSIBLE]
    );
    check_outcomes!(first_services, [Old::Integer(5)], migrating_services, [500]);
}

/// Defines a release of an entity whose state has the default `$default`.
macro_rules! settings {
    ($module:ident, $default:literal) => {
        mod $module {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) struct Renews(bool);

            impl Default for Renews {
                fn default() -> Self {
                    Self($default)
                }
            }

            pub(super) struct Plan;

            #[entity(name = "plans", state = Renews)]
            impl Plan {
                #[message]
                fn renews(&self, choice: Option<bool>, ctx: &mut EntityContext<Self>) -> bool {
                    if let Some(choice) = choice {
                        ctx.state_mut().0 = choice;
                    }
                    ctx.state().0
                }
            }

            pub(super) async fn setup(cluster: Cluster) -> ActorResult {
                Ok(cluster.durable(|_| Plan).await.map(drop)?)
            }

            pub(super) async fn renews(sim: &Sim, key: &str, choice: Option<bool>) -> bool {
                let plans = sim.cluster(0).await.durable_client::<Plan>().await.unwrap();
                plans.get(key).renews(choice).await.unwrap()
            }
        }
    };
}

settings!(off_by_default, false);
settings!(on_by_default, true);

#[test]
fn acknowledged_value_that_equals_the_default_survives_a_new_default() {
    simulation(off_by_default::setup).run(0..1, async |sim| {
        assert!(!off_by_default::renews(sim, "decided", Some(false)).await);
        assert!(!off_by_default::renews(sim, "undecided", None).await);

        sim.rolling_restart(on_by_default::setup).await;
        assert!(!on_by_default::renews(sim, "decided", None).await);
        assert!(on_by_default::renews(sim, "undecided", None).await);
    });
}
