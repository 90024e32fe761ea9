//! The schema test describes any serde type or reports it, and applies the rules of the codec.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::Path;
use std::time::SystemTime;

use greenroom::prelude::*;
use greenroom::remote::{RemoteMessage, RemoteStream, Versions};
use greenroom::testkit::{Probe, Schema};
use greenroom_cluster::testkit::SchemaExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::schema::{assert_reports, assert_warns};

type Release = fn(Schema) -> Schema;

const PASSES: &[&str] = &[];
const UPGRADE: &[&str] = &["after the upgrade"];
const ROLLBACK: &[&str] = &["after a rollback"];

#[derive(Serialize, Deserialize)]
struct Holder<T>(T);

impl<T: Serialize + DeserializeOwned + Send + 'static> RemoteMessage for Holder<T> {
    const NAME: &'static str = "test/holder@1";
}

fn of<T: Serialize + DeserializeOwned + Send + 'static>(schema: Schema) -> Schema {
    schema.message::<Holder<T>>()
}

fn empty(path: &Path) -> Schema {
    Schema::new(path, async |_| Ok::<_, !>(()))
}

fn check(rows: &[(Release, Release, &[&str])]) {
    let directory = tempfile::tempdir().expect("a directory");
    for (row, (old, new, expected)) in rows.iter().enumerate() {
        let path = directory.path().join(row.to_string());
        old(empty(&path)).run("write").expect("recorded");
        assert_reports(&format!("row {row}"), new(empty(&path)).run(""), expected);
    }
}

macro_rules! serde_types {
    ($($item:item)*) => { $(#[derive(Serialize, Deserialize)] $item)* };
}

serde_types! {
    struct One { a: u32 }
    struct Optional { a: u32, b: Option<u32> }
    struct Defaulted { a: u32, #[serde(default)] b: u32 }
    struct Required { b: u32, a: u32 }
    struct Aliased { #[serde(alias = "a")] z: u32 }
    struct Listed { a: Vec<u32> }
    struct Sparse { #[serde(default, skip_serializing_if = "Vec::is_empty")] a: Vec<u32> }
    struct Renamed { z: u32 }
    #[serde(deny_unknown_fields)] struct Closed { a: u32 }
    enum Two { A, B }
    enum WithField { B { b: Option<u32> }, A }
    enum AliasedVariant { A, #[serde(alias = "B")] C }
    enum ReadsAlias { A, #[serde(alias = "C")] B }
    enum Open { A, #[serde(other)] Other }
    enum OpenWithB { A, B, #[serde(other)] Other }
    enum Tree<T> { Branch(Box<Self>, Box<Self>), Forest(BTreeMap<u8, Self>), Leaf(T) }
    struct Nested(Vec<Self>);
    #[serde(untagged)] enum Untagged { Number(u32), Text(String) }
    #[serde(tag = "type")] enum Tagged { A { a: u32 }, B }
    #[serde(tag = "t", content = "c")] enum Adjacent { A(u32) }
    struct Flattened { #[serde(flatten)] one: One }
    #[serde(try_from = "String")] struct Sku(String);
    enum Three { A, B, C }
    enum Other { A, Z }
    enum WithContent { A, B(u32) }
    #[derive(PartialEq, Eq, PartialOrd, Ord)] enum Key { A, B }
    struct Field<T> { a: T }
    #[serde(tag = "type")] enum InTag<T> { A(T) }
    #[serde(tag = "t", content = "c")] enum InContent<T> { A(T) }
    #[serde(untagged)] enum InUntagged<T> { A(T) }
    struct InFlatten<T> { #[serde(flatten)] inner: T }
    struct Next<const CAN_DOWNGRADE: bool>(u32);
}

impl TryFrom<String> for Sku {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.starts_with("sku-")
            .then_some(Self(text))
            .ok_or("invalid")
    }
}

#[test]
fn rules_of_the_codec_apply_in_both_directions() {
    check(&[
        (of::<One>, of::<Optional>, PASSES),
        (of::<Closed>, of::<Optional>, ROLLBACK),
        (of::<One>, of::<Defaulted>, ROLLBACK),
        (of::<One>, of::<Required>, UPGRADE),
        (of::<Required>, of::<Defaulted>, PASSES),
        (of::<Defaulted>, of::<Required>, UPGRADE),
        (of::<Optional>, of::<One>, UPGRADE),
        (of::<Required>, of::<Optional>, ROLLBACK),
        (of::<Listed>, of::<Sparse>, ROLLBACK),
        (of::<Sparse>, of::<Sparse>, PASSES),
        (of::<One>, of::<Aliased>, ROLLBACK),
        (of::<Aliased>, of::<Renamed>, UPGRADE),
        (of::<Two>, of::<WithField>, PASSES),
        (of::<[Two; 1]>, of::<[AliasedVariant; 1]>, ROLLBACK),
        (of::<[Two; 1]>, of::<[ReadsAlias; 1]>, PASSES),
        (of::<[Open; 1]>, of::<[OpenWithB; 1]>, PASSES),
        (of::<[OpenWithB; 1]>, of::<[Open; 1]>, UPGRADE),
        (of::<u32>, of::<u64>, PASSES),
        (of::<u64>, of::<u32>, UPGRADE),
        (of::<u32>, of::<NonZeroU32>, UPGRADE),
        (of::<f32>, of::<f64>, ROLLBACK),
        (of::<String>, of::<IpAddr>, UPGRADE),
        (of::<Vec<u32>>, of::<BTreeSet<u32>>, PASSES),
    ]);
}

#[test]
fn generic_recursive_and_validated_types_need_no_samples() {
    type Results<T> = (Result<u8, Two>, Vec<Option<Result<bool, Result<(), T>>>>);
    type Common = (NonZeroU32, IpAddr, SystemTime);
    type Rare = (Nested, i128, char, Option<()>, bytes::Bytes, [u8; 20]);

    check(&[
        (of::<Results<u32>>, of::<Results<bool>>, &["Err.Err"]),
        (of::<Tree<u32>>, of::<Tree<bool>>, &["Leaf"]),
        (of::<Tree<u32>>, of::<Tree<u64>>, PASSES),
        (of::<Common>, of::<Common>, PASSES),
        (of::<Rare>, of::<Rare>, PASSES),
    ]);
}

#[test]
fn opaque_types_are_reported_until_they_have_samples() {
    let rows: [(Release, Release, &str); 6] = [
        (
            of::<Vec<Untagged>>,
            |schema| schema.sample(&Untagged::Number(1)),
            "::Untagged` at",
        ),
        (
            of::<Option<Box<Tagged>>>,
            |schema| schema.sample(&Tagged::B),
            "::Tagged`",
        ),
        (
            of::<Vec<Adjacent>>,
            |schema| schema.sample(&Adjacent::A(1)),
            "::Adjacent`",
        ),
        (
            of::<Vec<Flattened>>,
            |schema| schema.sample(&Flattened { one: One { a: 1 } }),
            "::Flattened`",
        ),
        (
            of::<Vec<Value>>,
            |schema| schema.sample(&json!({ "it's | \n": [1.5] })),
            "::Value`",
        ),
        (
            of::<Vec<Sku>>,
            |schema| schema.sample(&Sku("sku-1".to_owned())),
            "::Sku`",
        ),
    ];

    for (release, sample, name) in rows {
        let directory = tempfile::tempdir().unwrap();
        let schema = || empty(&directory.path().join("schema.toml"));
        assert_reports(name, release(schema()).run("write"), &[name, ".sample("]);

        sample(release(schema())).run("write").unwrap();
        let warnings = sample(release(schema())).run("exact").unwrap();
        assert_eq!(
            warnings.contains("`A` at `Tagged.type`"),
            name == "::Tagged`"
        );
        assert_reports(name, of::<bool>(schema()).run(""), UPGRADE);
    }
}

fn sampled<T: Serialize + DeserializeOwned + Send + 'static>(schema: Schema, sample: &T) -> Schema {
    of::<Vec<T>>(schema).sample(sample)
}

/// Checks each row in each of the `$forms`. Its releases are given by the sample of their type.
macro_rules! check_buffered {
    ([$($form:expr),*], $rows:tt) => { $(check_buffered!($form, $rows);)* };
    ($form:expr, [$(($old:expr, $new:expr, $expected:expr),)*]) => {
        check(&[$((
            |schema| sampled(schema, &$form($old)),
            |schema| sampled(schema, &$form($new)),
            $expected,
        )),*])
    };
}

fn field<T>(a: T) -> Field<T> {
    Field { a }
}

fn flattened<T>(inner: T) -> InFlatten<T> {
    InFlatten { inner }
}

#[test]
fn fields_are_checked_beyond_their_samples() {
    check_buffered!(
        [InTag::A, InContent::A, InUntagged::A, flattened],
        [
            (field(Some(1_u32)), field(1_u32), UPGRADE),
            (field(1_u32), field(Some(1_u32)), ROLLBACK),
            (field(1_u64), field(1_u32), UPGRADE),
            (field(1_u32), field(1_u64), PASSES),
            (Defaulted { a: 1, b: 1 }, Required { a: 1, b: 1 }, UPGRADE),
            (Required { a: 1, b: 1 }, Defaulted { a: 1, b: 1 }, PASSES),
            (Listed { a: vec![1] }, Sparse { a: vec![1] }, ROLLBACK),
        ]
    );
}

#[test]
fn variants_are_checked_beyond_their_samples() {
    check_buffered!(
        [InTag::A, InContent::A, flattened],
        [
            (field(Two::A), field(Other::A), &["unknown variant `B`"]),
            (field(Two::A), field(Three::A), ROLLBACK),
            (field(Two::A), field(ReadsAlias::A), PASSES),
        ]
    );
}

#[test]
fn variants_that_cannot_be_checked_are_named() {
    let rows: [(Release, &str); 5] = [
        (|schema| sampled(schema, &flattened(field(Two::A))), ""),
        (
            |schema| sampled(schema, &flattened(field(WithContent::A))),
            "no sample of the variant `B` at `InFlatten<Field<WithContent>>.a`",
        ),
        (
            |schema| sampled(schema, &flattened(field(BTreeMap::from([(Key::A, 1_u32)])))),
            "no sample of the variant `B`",
        ),
        (
            |schema| sampled(schema, &flattened(field(OpenWithB::A))),
            "cannot list all variants at `InFlatten<Field<OpenWithB>>.a`",
        ),
        (
            |schema| sampled(schema, &InUntagged::A(field(Two::A))),
            "the untagged `InUntagged`",
        ),
    ];

    for (release, expected) in rows {
        let directory = tempfile::tempdir().unwrap();
        let schema = release(empty(&directory.path().join("schema.toml")));
        assert_warns(&schema.run("write").unwrap(), expected);
    }
}

#[test]
fn file_without_variations_is_only_out_of_date() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("schema.toml");
    let schema = || sampled(empty(&path), &InTag::A(field(Some(Two::A))));
    schema().run("write").unwrap();
    schema().run("exact").unwrap();

    let text = fs::read_to_string(&path).unwrap();
    let lines: Vec<_> = text
        .lines()
        .filter(|line| !line.starts_with("'01 "))
        .collect();
    fs::write(&path, lines.join("\n").replace("varied-samples", "samples")).unwrap();
    assert_warns(&schema().run("").unwrap(), "out of date");
}

impl<const CAN_DOWNGRADE: bool> RemoteMessage for Next<CAN_DOWNGRADE> {
    const NAME: &'static str = "test/holder@2";

    fn versions(versions: &mut Versions<Self>) {
        versions.upgrade_from::<Holder<u32>>();
        if CAN_DOWNGRADE {
            versions.downgrade_to::<Holder<u32>>();
        }
    }
}

impl<const D: bool> From<Holder<u32>> for Next<D> {
    fn from(old: Holder<u32>) -> Self {
        Self(old.0)
    }
}

impl<const D: bool> From<Next<D>> for Holder<u32> {
    fn from(new: Next<D>) -> Self {
        Self(new.0)
    }
}

struct Room;

#[actor(remote = "test/room@1")]
impl Room {
    #[message]
    fn join(&mut self, _member: ActorRef<Holder<u32>>, _next: ActorRef<RoomMsg>) -> u32 {
        1
    }
}

#[test]
fn messages_are_checked_with_their_replies_streams_and_versions() {
    check(&[
        (of::<[Reply<u32>; 1]>, of::<[Reply<u64>; 1]>, PASSES),
        (of::<[Reply<u64>; 1]>, of::<[Reply<u32>; 1]>, UPGRADE),
        (of::<RemoteStream<u64>>, of::<RemoteStream<u32>>, UPGRADE),
        (of::<u32>, Schema::message::<Next<true>>, PASSES),
        (of::<u32>, Schema::message::<Next<false>>, &["downgrade_to"]),
    ]);
}

#[test]
fn sharded_and_published_messages_are_found() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("schema.toml");

    let setup = async |cluster: Cluster| {
        let probe = Probe::<Next<true>>::start(cluster.system(), "probe").await;
        cluster.node().publish("probe", &probe.actor_ref());
        cluster.sharded_actors("rooms", |_: &String, _| Room).await
    };
    Schema::new(&path, setup).run("write").unwrap();
    Schema::new(&path, setup).run("exact").unwrap();

    let expected = ["sharded rooms", "test/room@1", "test/holder@2"];
    assert_reports("removed", empty(&path).run(""), &expected);
}
