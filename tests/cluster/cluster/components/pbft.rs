//! PBFT groups.

use std::collections::{HashMap, HashSet};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use greenroom::remote::{ReconnectingRef, RemoteMessage};
use greenroom_cluster::{Cluster, ClusterExt};
use greenroom_protocols::journal::{JournalExt, JournalStore, MemoryStorage, WriteBatch};
use greenroom_protocols::pbft::{Pbft, PbftConfig, PbftError, SigningKey};
use greenroom_protocols::replicated_log::StateMachine;
use greenroom_support::wait::eventually;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use tokio::time::Instant;

use crate::shop::{Deployment, assert_contains, stop};

/// Four replicas and a client.
const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// Hash collections, whose iteration order differs between replicas.
#[derive(Default, Serialize, Deserialize)]
struct Tags(HashMap<u32, HashSet<String>>);

impl StateMachine for Tags {
    type Command = (u32, String);
    type Response = HashSet<String>;

    fn apply(&mut self, (item, tag): (u32, String)) -> HashSet<String> {
        let tags = self.0.entry(item).or_default();
        tags.insert(tag);
        tags.clone()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

/// A mistake: the state records the iteration order of a hash set.
#[derive(Default, Serialize, Deserialize)]
struct Shuffled(Vec<u32>);

impl StateMachine for Shuffled {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): ()) {
        self.0 = Vec::from_iter((0..64).collect::<HashSet<_>>());
    }
}

fn key(node: &str) -> SigningKey {
    SigningKey::from_seed(&[node.as_bytes()[1]; 32])
}

fn config(node: &str) -> PbftConfig {
    let config = PbftConfig::new(key(node)).client("n5", key("n5").public_key());
    let add = |config: PbftConfig, node: &&str| config.replica(*node, key(node).public_key());
    let config = NODES[..4].iter().fold(config, add);
    config.checkpoint_interval(4).max_command_size(1_000)
}

async fn join<A: StateMachine>(cluster: &Cluster) -> Pbft<A> {
    let group = cluster.pbft("group", config(cluster.node().name()));
    group.await.expect("start the member")
}

/// Like [`join`], for a member whose commands are expected to time out.
async fn join_with_short_timeout<A: StateMachine>(cluster: &Cluster) -> Pbft<A> {
    let config = config(cluster.node().name()).request_timeout(Duration::from_secs(1));
    let group = cluster.pbft("group", config);
    group.await.expect("start the member")
}

async fn metric(cluster: &Cluster, name: &str) -> u64 {
    let info = cluster.inspect().await;
    let mut samples = info.statistics["pbft_groups"]["group"].iter();
    let sample = samples.find(|sample| sample.name == format!("greenroom_pbft_{name}"));
    sample.expect("the metric is reported").value
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn hash_collections_survive_view_change_state_transfer_and_restart() {
    let mut deployment = Deployment::default();
    let mut nodes = deployment.start_all(&NODES).await;
    let mut groups = join_all(nodes.iter().map(join::<Tags>)).await;
    groups[0].propose(&(0, "first".to_owned())).await.unwrap();

    stop(&nodes[0]).await;
    let stopped = groups[0].propose(&(0, "lost".to_owned())).await;
    assert_eq!(stopped, Err(PbftError::Stopped));

    for tag in 0..16 {
        let command = (tag % 4 + 1, tag.to_string());
        let tags = groups[4].propose(&command).await.unwrap();
        assert_eq!(tags.len() as u32, tag / 4 + 1);
    }

    assert!(metric(&nodes[1], "view").await > 0);

    nodes[0] = deployment.start("n1").await;
    groups[0] = join(&nodes[0]).await;
    let count = |tags: &Tags| tags.0.values().flatten().count();
    let has_all = async || groups[0].read_local(count).await == Ok(17);
    eventually("n1 has caught up", has_all).await;
    assert_eq!(metric(&nodes[0], "state_transfers_total").await, 1);

    for node in &nodes[..4] {
        assert_eq!(metric(node, "divergences_total").await, 0);
        assert_eq!(metric(node, "rejected_messages_total").await, 0);
    }

    join_all(nodes.iter().map(stop)).await;
    let nodes = deployment.start_all(&NODES).await;
    let groups = join_all(nodes.iter().map(join::<Tags>)).await;
    assert_eq!(groups[0].read_local(count).await, Ok(17));

    let tags = groups[4].propose(&(0, "second".to_owned())).await.unwrap();
    assert_eq!(tags, ["first", "second"].map(String::from).into());
}

/// A value that misbehaves once a command has stored or returned it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum Defect {
    #[default]
    None,
    FailsToEncode,
    PanicsOnEncode,
    FailsToDecode,
    PanicsOnDecode,
}

#[derive(Debug, Default, PartialEq)]
struct Defective(Defect);

impl Serialize for Defective {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Defect::FailsToEncode => Err(ser::Error::custom("cannot encode")),
            Defect::PanicsOnEncode => panic!("cannot encode"),
            defect => defect.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Defective {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Defect::deserialize(deserializer)? {
            Defect::FailsToDecode => Err(de::Error::custom("cannot decode")),
            Defect::PanicsOnDecode => panic!("cannot decode"),
            defect => Ok(Self(defect)),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
enum Attack {
    None,
    Panic,
    Store(Defect),
    Respond(Defect),
    /// Nests the state beyond the depth limit of the codec.
    Nest,
}

#[derive(Default, Serialize, Deserialize)]
struct Nested(Vec<Self>);

/// Counts each command before it carries out its attack.
#[derive(Default, Serialize, Deserialize)]
struct Victim(u64, Defective, Nested);

impl StateMachine for Victim {
    type Command = Attack;
    type Response = (u64, Defective);

    fn apply(&mut self, attack: Attack) -> Self::Response {
        self.0 += 1;
        match attack {
            Attack::None => {}
            Attack::Panic => panic!("an attack"),
            Attack::Store(defect) => self.1 = Defective(defect),
            Attack::Respond(defect) => return (self.0, Defective(defect)),
            Attack::Nest => {
                for _ in 0..greenroom::codec::MAX_DEPTH {
                    self.2 = Nested(vec![std::mem::take(&mut self.2)]);
                }
            }
        }

        (self.0, Defective::default())
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn faulty_commands_change_nothing_across_state_transfer_and_restart() {
    let attacks = [
        (Attack::Panic, "panicked in `apply`"),
        (Attack::Store(Defect::FailsToEncode), "cannot be encoded"),
        (Attack::Store(Defect::PanicsOnEncode), "cannot be encoded"),
        (Attack::Store(Defect::FailsToDecode), "cannot be encoded"),
        (Attack::Store(Defect::PanicsOnDecode), "cannot be encoded"),
        (Attack::Respond(Defect::FailsToEncode), "cannot be encoded"),
        (Attack::Respond(Defect::PanicsOnEncode), "cannot be encoded"),
        (Attack::Nest, "cannot be encoded"),
    ];

    let mut deployment = Deployment::default();
    let mut nodes = deployment.start_all(&NODES).await;
    let mut groups = join_all(nodes.iter().map(join::<Victim>)).await;
    stop(&nodes[3]).await;

    // The first attack precedes all snapshots, and the others fall on and between checkpoints.
    for (count, (attack, expected)) in (1..).zip(&attacks) {
        for _ in 0..2 {
            let error = groups[4].propose(attack).await.unwrap_err();
            assert_contains(&error.to_string(), &["was rejected", *expected]);
        }
        assert_eq!(groups[4].propose(&Attack::None).await.unwrap().0, count);
    }

    assert_eq!(metric(&nodes[0], "rejected_commands_total").await, 16);

    nodes[3] = deployment.start("n4").await;
    groups[3] = join(&nodes[3]).await;
    let has_caught_up = async || groups[3].read_local(|state| state.0).await == Ok(8);
    eventually("n4 has caught up", has_caught_up).await;
    assert_eq!(metric(&nodes[3], "state_transfers_total").await, 1);

    // These follow the last checkpoint, so each replica executes them again after a restart.
    for (attack, _) in &attacks[..2] {
        groups[4].propose(attack).await.unwrap_err();
    }

    assert_eq!(groups[3].read_local(|state| state.0).await, Ok(8));

    join_all(nodes.iter().map(stop)).await;
    let nodes = deployment.start_all(&NODES).await;
    let groups = join_all(nodes.iter().map(join::<Victim>)).await;
    for count in 9..13 {
        assert_eq!(groups[4].propose(&Attack::None).await.unwrap().0, count);
    }

    for node in &nodes[..4] {
        assert_eq!(metric(node, "divergences_total").await, 0);
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn concurrent_commands_are_applied_once() {
    let nodes = Deployment::default().start_all(&NODES).await;
    let groups = join_all(nodes.iter().map(join::<Sum>)).await;
    let sums = groups.iter().cycle().take(30);
    let sums = join_all(sums.map(|group| group.propose(&1))).await;
    let mut sums: Vec<_> = sums.into_iter().map(Result::unwrap).collect();
    sums.sort_unstable();
    assert_eq!(sums, Vec::from_iter(1..=30));

    // Without faults, no command depends on a retransmission, which takes 200 ms of virtual time.
    let start = Instant::now();
    for group in groups.iter().cycle().take(10) {
        group.propose(&1).await.unwrap();
    }

    assert!(start.elapsed() < Duration::from_millis(200));
}

#[derive(Debug, Serialize, Deserialize)]
struct Packet(Bytes);

impl RemoteMessage for Packet {
    const NAME: &'static str = "greenroom/pbft@1";
    const IS_LOSS_TOLERANT: bool = true;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn bad_input_is_rejected_and_changes_nothing() {
    let nodes = Deployment::default().start_all(&NODES).await;
    let groups = join_all(nodes[..4].iter().map(join::<Tags>)).await;
    let oversized = groups[0].propose(&(0, "x".repeat(1_000))).await;
    assert!(matches!(
        oversized,
        Err(PbftError::TooLarge { limit: 1_000, .. })
    ));

    let mistyped = join::<Sum>(&nodes[4]).await;
    let error = mistyped.propose(&1).await.unwrap_err();
    assert_contains(&error.to_string(), &["rejected", "same state machine"]);
    assert_eq!(mistyped.status().await, Err(PbftError::NotAReplica));

    let inbox = ReconnectingRef::<Packet>::new(nodes[4].node(), "n1", "greenroom/pbft/group");
    let inbox = inbox.address("n1:7000").resolve().await.unwrap();

    // An unknown kind, a truncated request, and a request that claims a length of 4 GiB.
    for garbage in [&[99][..], &[0, 1], &[0, 1, 1, 1, 255, 255, 255, 255, 15]] {
        inbox.tell(Packet(garbage.to_vec().into())).await.unwrap();
    }

    let is_counted = async || metric(&nodes[0], "rejected_messages_total").await == 3;
    eventually("the garbage is rejected", is_counted).await;
    let panicked = groups[0].read_local(|tags| tags.0[&0].len()).await;
    assert_eq!(panicked, Err(PbftError::QueryPanicked));

    let tags = groups[0].propose(&(0, "x".repeat(600))).await.unwrap();
    assert_eq!(tags.len(), 1);

    let error = groups[0].propose(&(0, "y".repeat(600))).await.unwrap_err();
    assert_contains(&error.to_string(), &["was applied", "max_command_size"]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn signatures_are_invalid_under_another_configuration() {
    let nodes = Deployment::default().start_all(&NODES[..4]).await;
    let first = join_with_short_timeout::<Sum>(&nodes[0]).await;
    let second = join::<Sum>(&nodes[1]).await;
    let other = config("n3").checkpoint_interval(5);
    nodes[2].pbft::<Sum>("group", other).await.unwrap();

    let has_rejected = async || metric(&nodes[0], "rejected_messages_total").await > 0;
    eventually("n1 has rejected a message of n3", has_rejected).await;
    assert_eq!(first.propose(&1).await, Err(PbftError::Unknown));
    assert_eq!(second.read_local(|sum| sum.0).await, Ok(0));

    join::<Sum>(&nodes[3]).await;
    assert!(second.propose(&10).await.unwrap() >= 10);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn nondeterministic_state_is_reported() {
    let nodes = Deployment::default().start_all(&NODES[..4]).await;
    let groups = join_all(nodes[..3].iter().map(join::<Shuffled>)).await;
    let last = join_with_short_timeout::<Shuffled>(&nodes[3]).await;

    for _ in 0..8 {
        groups[0].propose(&()).await.unwrap();
    }

    assert_eq!(last.propose(&()).await, Err(PbftError::Unknown));
    assert!(metric(&nodes[0], "divergences_total").await > 0);
}

#[tokio::test(start_paused = true)]
async fn invalid_or_changed_configuration_is_refused() {
    let mut deployment = Deployment::default();
    let node = deployment.start("n1").await;
    let valid = || config("n1");
    let spare = key("n9").public_key();
    for (config, expected) in [
        (valid().replica("n9", spare), "4, 7, 10 or 13"),
        (valid().client("n2", spare), "listed twice"),
        (valid().client("n9", key("n2").public_key()), "listed twice"),
        (valid().client("", spare), "member \"\""),
        (valid().checkpoint_interval(0), "`checkpoint_interval`"),
        (valid().max_command_size(usize::MAX), "`max_command_size`"),
        (valid().request_timeout(Duration::MAX), "`request_timeout`"),
        (config("n2"), "does not match the public key of \"n1\""),
    ] {
        let error = node.pbft::<Sum>("group", config).await.unwrap_err();
        assert_contains(&error.to_string(), &["PBFT group \"group\"", expected]);
    }

    join::<Sum>(&node).await;

    stop(&node).await;
    let node = deployment.start("n1").await;
    let changed = node.pbft::<Sum>("group", valid().client("n9", spare)).await;
    assert_contains(&changed.unwrap_err().to_string(), &["other names, members"]);

    join::<Sum>(&node).await;
}

/// A replica stores its view and its stable checkpoint at this index.
#[tokio::test(start_paused = true)]
async fn journal_read_ends_at_the_highest_index() {
    let node = Deployment::default().start("n1").await;
    let store = JournalStore::open(node.system(), "store", MemoryStorage::default());
    let journal = store.await.unwrap().journal("journal");
    let mut batch = WriteBatch::default();
    batch.put(0, u64::MAX, vec![1]);
    journal.write(batch).await.unwrap();

    // Checked first, because `read_all` would not return if this page repeated the record.
    let after = (Bound::Excluded(u64::MAX), Bound::Unbounded);
    assert_eq!(journal.read(0, after).await, Ok(Vec::new()));
    assert_eq!(journal.read_all(0).await, Ok(vec![(u64::MAX, vec![1])]));
}

#[test]
fn signing_key_is_read_in_the_format_of_openssl() {
    let header = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let der = [header.as_slice(), &[b'1'; 32]].concat();
    let read = SigningKey::from_pkcs8(&der).unwrap();
    assert_eq!(read.public_key(), key("n1").public_key());

    let error = SigningKey::from_pkcs8(&der[..40]).unwrap_err();
    assert_contains(&error.to_string(), &["openssl genpkey"]);
}
