//! The schema test reports the usual changes to a deployed service, and passes with their remedies.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use greenroom::cluster::{ClusterError, Retired};
use greenroom::codec::{self, CodecError, Stored};
use greenroom::durable::{DurableConfig, DurableEntity, Projection, StepError};
use greenroom::prelude::*;
use greenroom::replicated_log::KeyValue;
use greenroom::saga::{SagaDefinition, SagaSignal};
use greenroom::testkit::Schema;
use greenroom_cluster::testkit::SchemaExt;
use serde::{Deserialize, Serialize};

type Started = LocalBoxFuture<'static, Result<(), ClusterError>>;
type Setup = fn(Cluster) -> Started;

/// Accepts whatever `schema` changes in the file.
fn record(schema: &dyn Fn() -> Schema) {
    if let Err(report) = schema().run("write") {
        schema()
            .run(report.rsplit('=').next().expect("a mode"))
            .expect("accepted");
    }
}

/// Asserts that `result` is a failure with each of the `expected` texts, or without any, a success.
pub(super) fn assert_reports(row: &str, result: Result<String, String>, expected: &[&str]) {
    let report = result.err().unwrap_or_default();
    let is_expected = report.is_empty() == expected.is_empty()
        && expected.iter().all(|part| report.contains(part));
    assert!(is_expected, "{row}: expected {expected:?} in:\n{report}");
}

/// Asserts that `warnings` has the `expected` text, or is empty if that is.
pub(super) fn assert_warns(warnings: &str, expected: &str) {
    let is_expected = warnings.is_empty() == expected.is_empty() && warnings.contains(expected);
    assert!(is_expected, "expected {expected:?} in:\n{warnings}");
}

fn run(path: &Path, setup: Setup, mode: &str) -> Result<String, String> {
    Schema::new(path, setup).run(mode)
}

/// Records the `deployed` releases in turn, and compares each row with the last.
fn check(deployed: &[Setup], rows: &[(&str, Setup, &[&str])]) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("schema.toml");
    for setup in deployed {
        record(&|| Schema::new(&path, *setup));
    }

    run(&path, deployed[deployed.len() - 1], "exact").expect("the file is current");
    for (row, setup, expected) in rows {
        assert_reports(row, run(&path, *setup, ""), expected);
    }
}

fn host<E: DurableEntity + Default>(cluster: Cluster) -> Started {
    Box::pin(async move { cluster.durable(|_| E::default()).await.map(drop) })
}

fn nothing(_: Cluster) -> Started {
    Box::pin(async { Ok(()) })
}

fn retire(cluster: Cluster, retired: Retired) -> Cluster {
    cluster.retire(retired);
    cluster
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    items: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct WithField {
    items: u32,
    adds: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct WithDefault {
    items: u32,
    #[serde(default)]
    adds: u32,
}

#[derive(Serialize, Deserialize)]
enum Event {
    Added(u32),
}

#[derive(Serialize, Deserialize)]
enum Renamed {
    Put(u32),
}

#[derive(Serialize, Deserialize)]
enum KeptName {
    #[serde(rename = "Added")]
    Put(u32),
}

#[derive(Serialize, Deserialize)]
enum Extended {
    Added(u32),
    Cleared,
}

#[derive(Serialize, Deserialize)]
enum Staged {
    Added(u32),
    #[serde(skip_serializing)]
    Cleared,
}

/// Defines a release of the carts, whose `apply` combines the items by `$operator`.
macro_rules! cart {
    ($name:ident, $state:ident, $event:ident::$added:ident, $operator:tt $(, $($item:tt)*)?) => {
        #[derive(Default)]
        struct $name;

        #[entity(name = "carts", state = $state, event = $event)]
        impl $name {
            #[allow(irrefutable_let_patterns, reason = "some releases have more events")]
            fn apply(state: &mut $state, event: &$event) {
                if let $event::$added(quantity) = event {
                    state.items $operator *quantity;
                }
            }

            #[message]
            fn touch(&self) {}

            $($($item)*)?
        }
    };
}

cart! { Cart, State, Event::Added, += }
cart! { Required, WithField, Event::Added, += }
cart! { RequiredRaised, WithField, Event::Added, +=, const STATE_VERSION: u32 = 2; }
cart! { Defaulted, WithDefault, Event::Added, += }
cart! { DefaultedRaised, WithDefault, Event::Added, +=, const STATE_VERSION: u32 = 2; }
cart! { Corrected, State, Event::Added, = }
cart! { CorrectedRaised, State, Event::Added, =, const STATE_VERSION: u32 = 2; }
cart! { Converted, State, Event::Added, +=,
    const STATE_VERSION: u32 = 2;

    fn migrate_state(state: Stored<'_>) -> Result<State, CodecError> { from_first(state) }
}
cart! { StillConverted, State, Event::Added, =,
    const STATE_VERSION: u32 = 3;

    fn migrate_state(state: Stored<'_>) -> Result<State, CodecError> { from_first(state) }
}
cart! { Rebuilt, State, Event::Added, =, const STATE_VERSION: u32 = 3; }
cart! { RenamedEvent, State, Renamed::Put, += }
cart! { KeptEvent, State, KeptName::Put, += }
cart! { NewEvent, State, Extended::Added, += }
cart! { StagedEvent, State, Staged::Added, += }
cart! { Unmigrated, State, Renamed::Put, +=, const EVENT_VERSION: u32 = 2; }
cart! { Migrated, State, Renamed::Put, +=,
    const EVENT_VERSION: u32 = 2;

    fn migrate_event(event: Stored<'_>) -> Result<Renamed, CodecError> {
        event.decode().map(|Event::Added(quantity)| Renamed::Put(quantity))
    }
}
cart! { Prepared, State, Event::Added, +=,
    fn migrate_event(event: Stored<'_>) -> Result<Event, CodecError> {
        match event.version() {
            2 => event.decode().map(|Renamed::Put(quantity)| Event::Added(quantity)),
            _ => event.unsupported(),
        }
    }
}

fn from_first(state: Stored<'_>) -> Result<State, CodecError> {
    match state.version() {
        1 => state.decode(),
        _ => state.unsupported(),
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn changed_state_needs_a_higher_version() {
    let with_retention: Setup = |cluster| {
        let config = DurableConfig::default().event_retention(Duration::from_secs(60));
        Box::pin(async move {
            cluster
                .durable_with(config, |_| RequiredRaised)
                .await
                .map(drop)
        })
    };

    let raise = "raise `STATE_VERSION`";
    check(
        &[host::<Cart>],
        &[
            (
                "field",
                host::<Required>,
                &["entity carts", "WithField", "`adds`", "snapshots", raise],
            ),
            ("field, raised", host::<RequiredRaised>, &[]),
            ("deleted events", with_retention, &["`migrate_state`"]),
            ("default", host::<Defaulted>, &["adds` is new", raise]),
            ("default, raised", host::<DefaultedRaised>, &[]),
            ("apply", host::<Corrected>, &["`apply` computes", raise]),
            ("apply, raised", host::<CorrectedRaised>, &[]),
        ],
    );

    check(
        &[host::<CorrectedRaised>],
        &[("lowered", host::<Cart>, &["lowered"])],
    );

    check(
        &[host::<Cart>, host::<Converted>],
        &[
            (
                "migration kept",
                host::<StillConverted>,
                &["version 1 is migrated"],
            ),
            ("migration removed", host::<Rebuilt>, &[]),
        ],
    );

    check(
        &[with_retention, host::<RequiredRaised>],
        &[("earlier retention", host::<Rebuilt>, &["`migrate_state`"])],
    );
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn changed_events_are_checked_in_both_directions() {
    check(
        &[host::<Cart>],
        &[
            (
                "renamed",
                host::<RenamedEvent>,
                &["`Added`", "stored events", "serde(rename"],
            ),
            ("name kept", host::<KeptEvent>, &[]),
            (
                "new",
                host::<NewEvent>,
                &["Cleared` is new", "rollback", "skip_serializing"],
            ),
            ("staged", host::<StagedEvent>, &[]),
            ("unmigrated", host::<Unmigrated>, &["`migrate_event`"]),
            ("migrated", host::<Migrated>, &["cannot read version 2"]),
            ("prepared", host::<Prepared>, &[]),
        ],
    );

    check(&[host::<StagedEvent>], &[("used", host::<NewEvent>, &[])]);
    check(&[host::<Prepared>], &[("raised", host::<Migrated>, &[])]);
    check(
        &[host::<Cart>, host::<Migrated>],
        &[("migration removed", host::<Unmigrated>, &["version 1"])],
    );
}

#[derive(Serialize, Deserialize)]
struct Sold<T> {
    seller: T,
    buyer: T,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Sale {
    Sold { seller: String, buyer: String },
}

#[derive(Serialize, Deserialize)]
enum Only {
    One,
}

/// Returns the setup of a release whose `apply` keeps the field `$field` of its `$event`.
macro_rules! title {
    ($event:ty, $variant:path, $field:ident) => {{
        #[derive(Default)]
        struct Title;

        #[entity(name = "titles", state = Vec<u8>, event = $event)]
        impl Title {
            fn apply(owner: &mut Vec<u8>, event: &$event) {
                let $variant { $field, .. } = event;
                *owner = codec::encode(1, $field).unwrap();
            }

            #[message]
            fn touch(&self) {}
        }

        host::<Title> as Setup
    }};
}

/// Returns a release that uses the seller, and one that uses the buyer.
macro_rules! titles {
    ($event:ty, $variant:path) => {
        [
            title!($event, $variant, seller),
            title!($event, $variant, buyer),
        ]
    };
}

/// Records the `old` release, and runs the `new` one, after `edit` has changed the file.
fn upgrade([old, new]: [Setup; 2], edit: fn(&str) -> String) -> Result<String, String> {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("schema.toml");
    let sale = Sale::Sold {
        seller: "ann".to_owned(),
        buyer: "ann".to_owned(),
    };
    let schema = |setup| Schema::new(&path, setup).sample(&sale);

    schema(old).run("write").expect("recorded");
    let text = fs::read_to_string(&path).expect("the file exists");
    fs::write(&path, edit(&text)).expect("the file is writable");

    schema(new).run("write")
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn apply_is_checked_for_which_of_two_values_it_uses() {
    let rows = [
        ("text", titles!(Sold<String>, Sold)),
        ("parsed text", titles!(Sold<IpAddr>, Sold)),
        ("struct of numbers", titles!(Sold<State>, Sold)),
        ("float", titles!(Sold<f32>, Sold)),
        ("sample", titles!(Sale, Sale::Sold)),
    ];

    for (row, releases) in rows {
        assert_reports(row, upgrade(releases, str::to_owned), &["`apply` computes"]);
        assert_warns(&upgrade([releases[0]; 2], str::to_owned).unwrap(), "");
    }

    let warnings = upgrade(titles!(Sold<Only>, Sold), str::to_owned).unwrap();
    assert_warns(&warnings, "which of `.buyer` and `.seller`");

    // A file from before these checks lacks their facts.
    let without_facts = |text: &str| {
        let lines = text.lines().filter(|line| !line.contains("other values"));
        lines.collect::<Vec<_>>().join("\n")
    };
    assert_warns(&upgrade([host::<Cart>; 2], without_facts).unwrap(), "");
}

/// Defines a release that reads version 2 of its events as `$planned`, and one that writes
/// `$shipped`. Returns their setups.
macro_rules! raised {
    ($planned:ty, $shipped:ty) => {
        [raised!(1, u8, $planned), raised!(2, $shipped, u8)]
    };
    ($version:literal, $event:ty, $other:ty) => {{
        #[derive(Default)]
        struct Bike;

        #[entity(name = "bikes", state = u8, event = $event)]
        impl Bike {
            const EVENT_VERSION: u32 = $version;

            fn migrate_event(event: Stored<'_>) -> Result<$event, CodecError> {
                if event.version() != 3 - $version {
                    return event.unsupported();
                }

                event.decode::<$other>().map(|_| Default::default())
            }

            fn apply(_: &mut u8, _: &$event) {}

            #[message]
            fn touch(&self) {}
        }

        host::<Bike> as Setup
    }};
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn raised_version_is_compared_with_what_the_recorded_migration_reads() {
    type Nested<T> = Option<(BTreeMap<String, Sold<T>>, Vec<u8>, IpAddr, f32, Duration)>;

    let rows: [([Setup; 2], &[&str]); 4] = [
        (raised!(State, WithField), &["adds` is new", "rollback"]),
        (raised!(WithField, State), &["adds` is not always written"]),
        (
            raised!(Nested<Event>, Nested<Extended>),
            &["Cleared` is new"],
        ),
        (raised!(Vec<bool>, Vec<String>), &["was `bool`"]),
    ];
    for (releases, expected) in rows {
        assert_reports(expected[0], upgrade(releases, str::to_owned), expected);
    }

    let unchanged = raised!(Nested<Extended>, Nested<Extended>);
    assert_warns(&upgrade(unchanged, str::to_owned).unwrap(), "");

    let without_type = |text: &str| text.replace(" | from ", " | ");
    assert_warns(
        &upgrade(unchanged, without_type).unwrap(),
        "the value of version 2",
    );

    let optional = raised!(WithDefault, WithDefault);
    assert_warns(
        &upgrade(optional, str::to_owned).unwrap(),
        "`WithDefault.adds` of version 2",
    );

    let opaque = raised!(Vec<Sale>, Vec<Sale>);
    assert_warns(
        &upgrade(opaque, str::to_owned).unwrap(),
        "the value of version 2",
    );
}

macro_rules! seat {
    ($name:ident, $stored:tt, $key:ident, $($item:tt)*) => {
        #[derive(Default)]
        struct $name;

        #[entity(name = $stored, key = $key, state = bool)]
        impl $name { $($item)* }
    };
}

seat! { Seat, "seats", String, #[message] fn expire(&self) {} }
seat! { Chair, "chairs", String, #[message] fn expire(&self) {} }
seat! { Numbered, "seats", u64, #[message] fn expire(&self) {} }
seat! { RenamedHandler, "seats", String, #[message] fn free(&self) {} }
seat! { KeptHandler, "seats", String, #[message(stored_as = "expire")] fn free(&self) {} }
seat! { Argument, "seats", String, #[message] fn expire(&self, _code: u8) {} }
seat! { Compatible, "seats", String,
    #[message] fn expire(&self, _code: Option<u8>) {}
    #[message] fn hold(&self) {}
}
seat! { Replying, "seats", String, #[message] fn expire(&self) -> u8 { 1 } }
seat! { MigratedReply, "seats", String,
    const REPLY_VERSION: u32 = 2;

    fn migrate_reply(_: &Self::Command, _: Stored<'_>) -> Result<Option<Vec<u8>>, CodecError> {
        codec::encode(2, &1_u8).map(Some)
    }

    #[message] fn expire(&self) -> u8 { 1 }
}
seat! { Working, "seats", String,
    #[task] async fn expire(&self) -> Result<(), StepError> { Ok(()) }
    #[message] fn hold(&self) {}
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn handlers_and_types_keep_their_stored_names_or_are_retired() {
    const EXPIRE: Retired = Retired::Handler {
        entity_type: "seats",
        name: "expire",
    };

    check(
        &[host::<Seat>],
        &[
            (
                "handler",
                host::<RenamedHandler>,
                &["`Expire`", "timers", "stored_as"],
            ),
            ("names kept", host::<KeptHandler>, &[]),
            (
                "handler retired",
                |cluster| host::<RenamedHandler>(retire(cluster, EXPIRE)),
                &[],
            ),
            ("argument", host::<Argument>, &["`code`", "`Option`"]),
            ("compatible", host::<Compatible>, &[]),
            ("reply", host::<Replying>, &["Expire", "`migrate_reply`"]),
            (
                "migrated",
                host::<MigratedReply>,
                &["cannot read version 2"],
            ),
            ("task", host::<Working>, &["`#[task]`"]),
            ("key", host::<Numbered>, &["the key was", "upgrade"]),
            ("type", host::<Chair>, &["entity seats", "Retired::"]),
            (
                "type retired",
                |cluster| host::<Chair>(retire(cluster, Retired::Entities("seats"))),
                &[],
            ),
        ],
    );
}

/// Returns a chain of `steps`, in which `new=old` is a renamed one.
fn order(steps: &str) -> SagaDefinition<u32> {
    let mut builder = SagaDefinition::builder("order");
    let mut last = None;
    for step in steps.split(' ') {
        let (name, stored) = step.split_once('=').unwrap_or((step, step));
        builder = builder
            .retriable(name, last, async |_| Ok(()))
            .stored_as(stored);
        last = Some(name);
    }

    builder.build().expect("valid steps")
}

fn sagas(cluster: Cluster, name: &'static str, definition: SagaDefinition<u32>) -> Started {
    Box::pin(async move { cluster.sagas(name, definition).await.map(drop) })
}

fn orders(cluster: Cluster, versions: &[&str]) -> Started {
    let definition = versions
        .iter()
        .map(|version| order(version))
        .reduce(SagaDefinition::with_previous_version);
    sagas(cluster, "orders", definition.expect("a definition"))
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn changed_steps_need_both_definitions_in_both_releases() {
    let gone: &[&str] = &[
        "sagas orders",
        "is gone",
        "unfinished",
        "with_previous_version",
    ];

    let staged: Setup = |cluster| orders(cluster, &["a b", "a b c", "a", "b a"]);
    check(
        &[|cluster| orders(cluster, &["a b"])],
        &[
            ("added", |cluster| orders(cluster, &["a b c"]), gone),
            ("removed", |cluster| orders(cluster, &["a"]), gone),
            ("reordered", |cluster| orders(cluster, &["b a"]), gone),
            ("renamed", |cluster| orders(cluster, &["c b"]), gone),
            ("name kept", |cluster| orders(cluster, &["c=a b"]), &[]),
            (
                "at once",
                |cluster| orders(cluster, &["a", "a b"]),
                &["rollback"],
            ),
            ("staged", staged, &[]),
            (
                "sagas",
                |cluster| sagas(cluster, "sales", order("a b")),
                &["sagas orders", "Retired::"],
            ),
            (
                "retired",
                |cluster| nothing(retire(cluster, Retired::Sagas("orders"))),
                &[],
            ),
        ],
    );

    check(
        &[staged],
        &[
            (
                "added",
                |cluster| orders(cluster, &["a b c", "a b", "a", "b a"]),
                &[],
            ),
            (
                "removed",
                |cluster| orders(cluster, &["a", "a b", "a b c", "b a"]),
                &[],
            ),
            (
                "reordered",
                |cluster| orders(cluster, &["b a", "a b", "a b c", "a"]),
                &[],
            ),
        ],
    );
}

#[test]
fn values_of_sagas_are_checked() {
    fn setup<T: Default + Serialize + serde::de::DeserializeOwned + Send + Sync + 'static>(
        cluster: Cluster,
    ) -> Started {
        let definition = SagaDefinition::<T>::builder("order")
            .wait_for(SagaSignal::<T>::new("paid"), [], Duration::from_secs(1))
            .retriable("ship", ["paid"], async |_| Ok(T::default()));
        Box::pin(async move {
            cluster
                .sagas("orders", definition.build().unwrap())
                .await
                .map(drop)
        })
    }

    let expected = [", input", ", signal paid", ", result ship"];
    check(&[setup::<u32>], &[("types", setup::<()>, &expected)]);
}

#[test]
fn other_components_are_recorded() {
    let all: Setup = |cluster| {
        Box::pin(async move {
            host::<Cart>(cluster.clone()).await?;
            cluster
                .project(Projection::<Cart>::to_entities("totals", |_, _| Ok(())))
                .await?;
            cluster.choreography("trips", order("a"), &["a"]).await?;

            cluster.log::<KeyValue>("prices").await.map(drop)
        })
    };

    let expected = [
        "projection carts/totals",
        "choreography trips",
        "log prices",
    ];
    check(&[all], &[("removed", host::<Cart>, &expected)]);
}

#[derive(Default)]
struct Erratic;

#[entity(name = "erratic", state = (HashSet<u32>, Vec<u32>), event = Extended)]
impl Erratic {
    fn apply((set, list): &mut (HashSet<u32>, Vec<u32>), event: &Extended) {
        match event {
            Extended::Added(first) => set.extend(*first..20),
            Extended::Cleared if set.is_empty() => panic!("no handler clears an empty set"),
            Extended::Cleared => list.extend(set.drain()),
        }
    }

    #[message]
    fn touch(&self) {}
}

#[test]
fn apply_may_panic_and_depend_on_hash_order() {
    check(&[host::<Erratic>], &[]);
}

#[test]
fn only_its_own_token_records_an_incompatible_change() {
    let directory = tempfile::tempdir().unwrap();
    let path = &directory.path().join("new/schema.toml");
    assert_reports("no file", run(path, host::<Seat>, ""), &["=write"]);

    run(path, host::<Seat>, "write").unwrap();
    let text = fs::read_to_string(path).unwrap();
    assert!(
        run(path, host::<Compatible>, "")
            .unwrap()
            .contains("out of date")
    );
    assert_reports(
        "exact",
        run(path, host::<Compatible>, "exact"),
        &["out of date"],
    );

    let report = run(path, host::<Argument>, "write").unwrap_err();
    let token = report.rsplit('=').next().unwrap();
    run(path, host::<Replying>, token).unwrap_err();
    assert_eq!(fs::read_to_string(path).unwrap(), text);

    run(path, host::<Argument>, token).unwrap();
    assert_eq!(run(path, host::<Argument>, "").unwrap(), "");

    fs::write(path, text.replace("bool", "Unknown")).unwrap();
    assert_reports(
        "damaged",
        run(path, host::<Seat>, "write"),
        &["cannot parse"],
    );
}
