//! Tests of replicated CRDTs, in virtual time.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use greenroom::System;
use greenroom::remote::{NodeBuilder, ReconnectingRef, RemoteMessage};
use greenroom::testkit::ClusterFault::{Crash, Partition};
use greenroom::testkit::{SimulatedCluster, TestCluster, run_cluster};
use greenroom::unstable::codec;
use greenroom_cluster::{Cluster, ClusterBuilderExt, ClusterExt};
use greenroom_durable::inspect::Statistics;
use greenroom_protocols::crdt::CrdtConsistency::{All, Local, Majority};
use greenroom_protocols::crdt::{
    Crdt, GCounter, GSet, LwwRegister, MapOp, MvRegister, OrMap, OrSet, PnCounter, Replicator,
    ReplicatorConfig, ReplicatorError, ReplicatorExt, SetOp, Writer,
};
use greenroom_protocols::journal::{MemoryDisk, MemoryStorage};
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::sleep;

use crate::shop::{
    Deployment, VOTERS, assert_contains, simulation, start, stop, three_slow_voters,
};

const KEY: u8 = 7;

type Nodes<T> = SimulatedCluster<Replicator<u8, T>>;

/// Runs `test` once the replicators of three voters reach each other.
fn simulate<T: Crdt>(seed: u64, config: ReplicatorConfig, test: impl AsyncFn(&Nodes<T>)) {
    let nodes = simulation(3, async move |cluster: Cluster| {
        let replicator = cluster.replicator("data", config.clone()).await;
        replicator.expect("start the replicator")
    });

    nodes
        .configure(three_slow_voters)
        .run(seed..seed + 1, async |sim| {
            wait_until_connected(sim).await;
            test(sim).await;
        });
}

async fn wait_until_connected<T: Crdt>(sim: &Nodes<T>) {
    for node in 0..3 {
        let is_connected = async || sim.node(node).await.keys(All).await.is_ok();
        eventually("all nodes respond", is_connected).await;
    }
}

/// Returns the sum of a metric over all nodes.
async fn total<T: Crdt>(sim: &Nodes<T>, name: &str) -> u64 {
    let metrics = (0..3).map(async |node| metric(&*sim.node(node).await, name).await);
    join_all(metrics).await.into_iter().sum()
}

async fn metric<T: Crdt>(replicator: &Replicator<u8, T>, name: &str) -> u64 {
    let samples = replicator.samples().await.expect("the replicator runs");
    let name = format!("greenroom_crdt_{name}");
    let sample = samples.iter().find(|sample| sample.name == name);
    sample.expect("the metric exists").value
}

thread_local! {
    /// The comparisons, copies and serializations of all [`Element`]s.
    static ACCESSES: Cell<u64> = const { Cell::new(0) };
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
struct Element(u64);

impl Element {
    fn access(&self) -> u64 {
        ACCESSES.set(ACCESSES.get() + 1);
        self.0
    }
}

impl Clone for Element {
    fn clone(&self) -> Self {
        Self(self.access())
    }
}

impl Ord for Element {
    fn cmp(&self, other: &Self) -> Ordering {
        self.access().cmp(&other.0)
    }
}

impl PartialOrd for Element {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Serialize for Element {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.access())
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn add_to_a_large_set_sends_writes_and_reads_a_tiny_part_of_it() {
    let config = ReplicatorConfig::durable().max_update_bytes(2 << 20);
    simulate::<OrSet<Element>>(1, config, async |sim| {
        let set = sim.node(0).await;
        let add = |value| SetOp::Add(Element(value));
        let fill = SetOp::AddAll((0..100_000).map(Element).collect());
        set.update(KEY, fill, All).await.unwrap();

        // The next disk write is a checkpoint, so trigger it before the measurement.
        set.update(KEY, add(0), All).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        let size = |set: &OrSet<_>| codec::encode_unverified(1, set).unwrap().len() as u64;
        let full_state = set.read(KEY, Local, size).await.unwrap();
        let sent = total(sim, "sent_bytes_total").await;
        let written = total(sim, "written_bytes_total").await;
        ACCESSES.set(0);

        set.update(KEY, add(100_000), All).await.unwrap();
        sleep(Duration::from_secs(10)).await;

        // Compares the totals of all nodes, including acknowledgments and forwarded deltas, with
        // the size of one copy of the state.
        let sent = total(sim, "sent_bytes_total").await - sent;
        let written = total(sim, "written_bytes_total").await - written;
        eprintln!("state: {full_state} bytes, sent: {sent}, written: {written}");
        assert!((1..full_state / 1000).contains(&sent), "{sent}");
        assert!((1..full_state / 1000).contains(&written), "{written}");
        assert!(ACCESSES.get() < 1000, "{} accesses", ACCESSES.get());

        let len = sim.node(2).await.read(KEY, Local, |set| set.len()).await;
        assert_eq!(len, Ok(100_001));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn minority_accepts_only_local_requests_and_merges_after_the_partition() {
    simulate::<PnCounter>(2, ReplicatorConfig::default(), async |sim| {
        let (n0, n1, n2) = tokio::join!(sim.node(0), sim.node(1), sim.node(2));
        sim.inject(Partition(vec![2]));
        let is_down = async || n2.unreachable_nodes().await.unwrap().len() == 2;
        eventually("the minority is the only member", is_down).await;

        let timeout = |responded, required| ReplicatorError::Timeout {
            responded,
            required,
        };
        n0.update(KEY, 100, Majority).await.unwrap();
        assert_eq!(n1.get(KEY, Majority).await.unwrap().value(), 100);
        assert_eq!(n0.get(KEY, All).await, Err(timeout(2, 3)));

        n2.update(KEY, -1, Local).await.unwrap();
        assert_eq!(n2.update(KEY, -10, Majority).await, Err(timeout(1, 2)));
        assert_eq!(n2.get(KEY, Majority).await, Err(timeout(1, 2)));

        let mut changes = n0.subscribe(KEY).await.unwrap();
        assert_eq!(changes.changed().now_or_never(), None);

        sim.heal(&Partition(vec![2]));
        changes.changed().await.unwrap();
        wait_until_connected(sim).await;

        for node in [n0, n1, n2] {
            assert_eq!(node.get(KEY, Local).await.unwrap().value(), 89);
        }
    });
}

/// Five nodes, of which `n1` to `n3` are the voters however they are configured.
const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// The replicator of the latest generation of each node.
struct Replicas(Rc<RefCell<BTreeMap<&'static str, Replicator<u8, GCounter>>>>);

impl Replicas {
    fn on(&self, node: &str) -> Replicator<u8, GCounter> {
        self.0.borrow()[node].clone()
    }
}

/// Starts [`NODES`] with the settings `voters`. They restart with empty disks if `is_wiped`. A
/// `Simulation` always lists its voters, so it cannot test their discovery.
async fn start_with_learners(
    simulation: &TestCluster,
    voters: &str,
    is_wiped: &Rc<Cell<bool>>,
) -> Replicas {
    let replicas = Replicas(Rc::default());
    let addresses = NODES.map(|name| format!("{name}:7000"));
    let config = format!(
        "{voters}\ndiscovery.addresses = {addresses:?}\n\
         raft = {{heartbeat_interval = '1s', election_timeout_min = '3s', \
         election_timeout_max = '5s'}}\nsharding = {{shard_count = 4, lease_duration = '10s'}}"
    );

    for (name, address) in NODES.into_iter().zip(addresses) {
        simulation.set_dns(&address, &[name]);
        let replicas = Rc::clone(&replicas.0);

        let is_wiped = Rc::clone(is_wiped);
        let config = config.clone();
        let disk = MemoryDisk::default();
        let setup = async move |system: System, node: NodeBuilder| {
            let storage = match is_wiped.get() {
                true => MemoryStorage::default(),
                false => MemoryStorage::with_disk(&disk),
            };
            let builder = Cluster::builder().toml(&config).node_name(name);
            let builder = builder.listen(&address);

            let builder = builder.storage(storage, MemoryStorage::default());
            let builder = builder.configure_node(|_| node.down_after(Duration::MAX));
            let cluster = builder.start(&system).await.expect("start the node");
            let replicator = cluster.replicator("data", ReplicatorConfig::default());
            let replicator = replicator.await.expect("start the replicator");
            replicas.borrow_mut().insert(name, replicator);
        };

        simulation.start(name, setup).await;
    }

    for node in NODES {
        let is_connected = async || replicas.on(node).keys(All).await.is_ok();
        eventually("all nodes respond", is_connected).await;
    }

    replicas
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn only_the_side_with_most_voters_has_a_majority_after_restarts() {
    for voters in [
        "cluster.voters = {n1 = 'n1:7000', n2 = 'n2:7000', n3 = 'n3:7000'}",
        "cluster.expected_voters = ['n1', 'n2', 'n3']",
        "cluster.expected_voters = 3",
    ] {
        run_cluster(6, async |simulation| {
            let is_wiped = Rc::default();
            let counters = start_with_learners(simulation, voters, &is_wiped).await;
            let has_quorum = async |node| {
                let counter = counters.on(node);
                let (write, read, all) = tokio::join!(
                    counter.update(KEY, 1, Majority),
                    counter.get(KEY, Majority),
                    counter.get(KEY, All),
                );
                write.is_ok() || read.is_ok() || all.is_ok()
            };

            // After the restarts, neither side knows the learners or the members of the other.
            simulation.isolate(&NODES[2..]);
            join_all(NODES.map(|node| simulation.restart(node))).await;
            let quorums = join_all(NODES.map(has_quorum)).await;
            assert_eq!(quorums, [true, true, false, false, false], "{voters}");

            is_wiped.set(true);
            simulation.isolate(&["n3"]);
            simulation.restart("n3").await;

            let n3 = counters.on("n3");
            let error = n3.update(KEY, 1, Majority).await.unwrap_err();
            let is_refused = matches!(error, ReplicatorError::VotersUnknown(_));
            assert_eq!(is_refused, voters.contains("expected"), "{voters}: {error}");

            n3.update(KEY, 1, Local).await.unwrap();
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn node_that_lost_its_state_does_not_reuse_its_slot() {
    let config = ReplicatorConfig::in_memory().prune_after(Duration::from_secs(20));
    simulate::<GCounter>(3, config, async |sim| {
        sim.node(0).await.update(KEY, 5, All).await.unwrap();
        sim.inject(Partition(vec![0]));
        sim.inject_for(Crash(0), Duration::ZERO).await;

        let n0 = sim.node(0).await;
        assert_eq!(n0.get(KEY, Local).await.unwrap().value(), 0);

        n0.update(KEY, 2, Local).await.unwrap();
        sim.heal(&Partition(vec![0]));
        wait_until_connected(sim).await;
        assert_eq!(n0.get(KEY, All).await.unwrap().value(), 7);

        let has_pruned = async || total(sim, "pruned_total").await > 0;
        eventually("the first generation is pruned", has_pruned).await;
        let counter = n0.get(KEY, All).await.unwrap();
        assert_eq!((counter.value(), counter.replicas().len()), (7, 1));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn absent_node_is_pruned_only_after_removal_and_can_still_return() {
    let config = ReplicatorConfig::default().prune_after(Duration::from_secs(5));
    simulate::<GCounter>(4, config, async |sim| {
        let (n0, n2) = tokio::join!(sim.node(0), sim.node(2));
        n2.update(KEY, 5, All).await.unwrap();
        sim.inject(Partition(vec![2]));
        n2.update(KEY, 2, Local).await.unwrap();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(total(sim, "pruned_total").await, 0);

        let absent = n0.unreachable_nodes().await.unwrap().remove(0);
        n0.remove_node(absent).await.unwrap();
        n0.update(KEY, 10, All).await.unwrap();

        let has_pruned = async || metric(&n0, "pruned_total").await == 1;
        eventually("the removed node is pruned", has_pruned).await;
        sim.heal(&Partition(vec![2]));
        wait_until_connected(sim).await;
        n2.update(KEY, 100, All).await.unwrap();
        assert_eq!(n0.get(KEY, All).await.unwrap().value(), 117);
        assert!(metric(&n2, "rejoins_total").await > 0);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn value_larger_than_a_message_reaches_a_restarted_node() {
    simulate::<GSet<String>>(5, ReplicatorConfig::in_memory(), async |sim| {
        for letter in ["a", "b", "c", "d", "e", "f"] {
            let element = letter.repeat(900_000);
            sim.node(0).await.update(KEY, element, All).await.unwrap();
        }

        let oversized = sim
            .node(0)
            .await
            .update(KEY, "g".repeat(1 << 20), Local)
            .await;
        assert!(matches!(oversized, Err(ReplicatorError::TooLarge { .. })));

        sim.inject_for(Crash(1), Duration::ZERO).await;
        wait_until_connected(sim).await;
        assert_eq!(
            sim.node(1).await.read(KEY, Local, |set| set.len()).await,
            Ok(6)
        );
    });
}

#[tokio::test(start_paused = true)]
async fn values_survive_a_restart_by_default_and_refuse_another_type() {
    let mut deployment = Deployment::default();
    let config = ReplicatorConfig::default;

    // One of three voters, so there is no Raft quorum.
    let node = deployment.start("n1").await;
    let frequent_checkpoints = config().chunk_bytes(100);
    let names = node.replicator::<u8, OrSet<String>>("names", frequent_checkpoints);
    let names = names.await.unwrap();
    for index in 0..20 {
        let add = SetOp::Add(index.to_string());
        names.update(KEY, add, Local).await.unwrap();
    }

    let remove = SetOp::Remove("3".to_owned());
    names.update(KEY, remove, Local).await.unwrap();
    let stored = names.get(KEY, Local).await.unwrap();
    let mut changes = names.subscribe(KEY).await.unwrap();
    assert!(node.inspect().await.statistics["replicators"].contains_key("names"));

    stop(&node).await;
    assert_eq!(changes.changed().await, Err(ReplicatorError::Unavailable));
    assert_eq!(names.keys(Local).await, Err(ReplicatorError::Unavailable));

    let node = deployment.start("n1").await;
    let other = node.replicator::<u8, GCounter>("names", config()).await;
    assert_contains(&other.unwrap_err().to_string(), &["OrSet", "GCounter"]);

    let other = node.replicator::<u8, OrSet<u64>>("names", config()).await;
    assert_contains(&other.unwrap_err().to_string(), &["cannot read record"]);

    let names = node
        .replicator::<u8, OrSet<String>>("names", config())
        .await;
    assert_eq!(names.unwrap().get(KEY, Local).await.unwrap(), stored);
    assert_eq!(stored.len(), 19);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn nodes_with_other_types_or_limits_reject_the_data() {
    let config = ReplicatorConfig::default;
    let nodes = Deployment::default().start_all(&VOTERS).await;
    let writer = nodes[0].replicator::<u8, GSet<String>>("a", config()).await;
    let other_kind = nodes[1].replicator::<u8, GCounter>("a", config()).await;
    let other_element = nodes[2].replicator::<u8, GSet<u64>>("a", config()).await;
    let other_kind = other_kind.unwrap();
    let other_element = other_element.unwrap();

    let small = config()
        .max_update_bytes(100)
        .max_log_bytes(100)
        .chunk_bytes(100)
        .max_transfer_bytes(600);
    let small = nodes[1].replicator::<u8, GSet<String>>("b", small).await;
    let large = nodes[0].replicator::<u8, GSet<String>>("b", config()).await;
    let small = small.unwrap();

    for writer in [writer.unwrap(), large.unwrap()] {
        let result = writer.update(KEY, "x".repeat(1000), Majority).await;
        assert!(matches!(result, Err(ReplicatorError::Timeout { .. })));
    }

    let have_rejected = async || {
        metric(&other_kind, "errors_total").await > 0
            && metric(&other_element, "errors_total").await > 0
            && metric(&small, "errors_total").await > 0
    };
    eventually("each node has rejected the data", have_rejected).await;
    assert_eq!(other_kind.keys(Local).await, Ok(Vec::<u8>::new()));
    assert_eq!(other_element.keys(Local).await, Ok(Vec::<u8>::new()));
    assert_eq!(small.keys(Local).await, Ok(Vec::<u8>::new()));
}

/// Starts the voters, and waits until each has the others as members.
async fn start_members() -> Vec<Cluster> {
    let nodes = Deployment::default().start_all(&VOTERS).await;
    for node in &nodes {
        let members = async || node.membership().members().await.expect("a member");
        eventually("all have joined", async || members().await.len() == 3).await;
    }

    nodes
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn members_count_before_they_start_the_replicator() {
    let nodes = start_members().await;
    let config = ReplicatorConfig::default();
    let alone = Replicator::<u8, GCounter>::start(nodes[0].membership(), "data", config, None);
    let result = alone.await.unwrap().update(KEY, 1, All).await;
    let responded = 1;
    let required = 3;
    assert_eq!(
        result,
        Err(ReplicatorError::Timeout {
            responded,
            required
        })
    );
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn graceful_leave_removes_a_node_unless_it_is_an_initial_node() {
    let nodes = start_members().await;
    let initial_nodes = ["n1", "n2"].map(|name| name.parse().unwrap());
    let config = ReplicatorConfig::default()
        .initial_nodes(initial_nodes.clone())
        .prune_after(Duration::from_secs(5));
    let mut counters = Vec::<Replicator<u8, GCounter>>::new();
    for node in &nodes {
        counters.push(node.replicator("data", config.clone()).await.unwrap());
    }

    counters[2].update(KEY, 5, All).await.unwrap();
    stop(&nodes[2]).await;
    let n1 = &counters[0];
    let is_pruned = async || metric(n1, "pruned_total").await == 1;
    eventually("the node that left is pruned", is_pruned).await;
    assert_eq!(n1.get(KEY, All).await.unwrap().value(), 5);

    stop(&nodes[1]).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(n1.unreachable_nodes().await.unwrap(), initial_nodes[1..]);
}

#[tokio::test(start_paused = true)]
async fn excess_quorum_requests_are_refused_while_local_ones_succeed() {
    let node = Deployment::default().start("n1").await;
    let counters = node.replicator::<u8, GCounter>("data", ReplicatorConfig::default());
    let counters = counters.await.unwrap();
    let writes = join_all((0..4100).map(|_| counters.update(KEY, 1, Majority)));

    let while_full = async {
        sleep(Duration::from_secs(2)).await;
        assert_eq!(counters.keys(All).await, Err(ReplicatorError::Overloaded));
        counters.update(KEY, 1, Local).await.unwrap();
    };
    let (mut results, ()) = futures::future::join(writes, while_full).await;
    results.retain(|result| *result == Err(ReplicatorError::Overloaded));
    assert_eq!(results.len(), 4);
    assert_eq!(counters.get(KEY, Local).await.unwrap().value(), 4097);

    let result = counters.keys(All).await;
    assert!(matches!(result, Err(ReplicatorError::Timeout { .. })));
}

/// Arbitrary bytes under the name of the replicator's message.
#[derive(Serialize, Deserialize)]
struct Packet(#[serde(with = "serde_bytes")] Vec<u8>);

impl RemoteMessage for Packet {
    const NAME: &'static str = "greenroom/replicator@1";
}

#[tokio::test(start_paused = true)]
async fn malformed_packets_are_counted_and_change_nothing() {
    let nodes = start_members().await;
    let config = ReplicatorConfig::default;
    let target = nodes[0].replicator::<u8, GCounter>("data", config()).await;
    let peer = nodes[1].replicator::<u8, GCounter>("data", config()).await;
    let target = target.unwrap();
    let peer = peer.unwrap();
    let members = nodes[2].membership().members().await.unwrap();
    let member = members
        .iter()
        .find(|member| member.id.name.as_str() == "n1");

    let inbox = ReconnectingRef::<Packet>::new(nodes[2].node(), "n1", "greenroom/replicator/data");
    let inbox = inbox.address(&member.unwrap().address);
    let inbox = inbox.resolve().await.unwrap();

    // Empty, an overlong integer, a truncated message, and an unknown kind of message.
    for bytes in [&b""[..], &[0xff; 64], b"\x02n2\x01", b"\x02n2\x01\x00\x7f"] {
        assert!(inbox.tell(Packet(bytes.to_vec())).await.is_ok());
    }

    let are_counted = async || metric(&target, "errors_total").await == 4;
    eventually("the packets are counted", are_counted).await;
    peer.update(KEY, 1, Majority).await.unwrap();
    assert_eq!(target.get(KEY, Local).await.unwrap().value(), 1);
}

/// A value that can be written but not read back.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Unreadable {
    #[serde(rename(serialize = "other"))]
    field: u8,
}

#[tokio::test(start_paused = true)]
async fn mistakes_are_refused_and_change_nothing() {
    let node = start(Deployment::default().builder("n1")).await;
    let config = ReplicatorConfig::default().chunk_bytes(4 << 20);
    let invalid = node.replicator::<u8, GCounter>("data", config).await;
    assert_contains(&invalid.unwrap_err().to_string(), &["chunk_bytes", "2 MiB"]);

    let config = ReplicatorConfig::default;
    let registers = node.replicator::<u8, LwwRegister<Unreadable>>("data", config());
    let registers = registers.await.unwrap();
    let duplicate = node.replicator::<u8, GCounter>("data", config()).await;
    assert_contains(&duplicate.unwrap_err().to_string(), &["already started"]);

    let result = registers.update(KEY, Unreadable { field: 1 }, Local).await;
    assert!(matches!(result, Err(ReplicatorError::Invalid(_))));

    let read = registers.read(KEY, Local, |register| register.value().unwrap().field);
    assert!(AssertUnwindSafe(read).catch_unwind().await.is_err());
    assert_eq!(registers.keys(Local).await, Ok(Vec::<u8>::new()));
}

/// Checks that the states and the deltas that `ops` produce are unchanged by a JSON round trip.
fn check_json<T: Crdt + PartialEq + Debug>(ops: [T::Op; 2]) {
    let writer = Writer {
        replica: serde_json::from_str(r#"["n1",1,0]"#).expect("a replica ID"),
        unix_millis: 1,
    };

    let mut state = T::default();
    for op in ops {
        let delta = state.apply(op, &writer).expect("no overflow");
        // A delta is a valid state too: that of a replica that has missed the earlier deltas.
        for value in [&state, &delta] {
            let json = serde_json::to_string(value).expect("serialize");
            let decoded: T = serde_json::from_str(&json).expect("deserialize");
            assert_eq!(decoded, *value);
        }
    }
}

#[test]
fn all_types_serialize_to_json_even_if_a_remove_precedes_its_add() {
    let pair = (1_u8, 2_u8);
    check_json::<GCounter>([1, 2]);
    check_json::<PnCounter>([1, -2]);
    check_json::<GSet<_>>([pair, (3, 4)]);
    check_json::<OrSet<_>>([SetOp::Add(pair), SetOp::Remove(pair)]);
    check_json::<LwwRegister<_>>([pair, (3, 4)]);
    check_json::<MvRegister<_>>([pair, (3, 4)]);

    let ops = [MapOp::Update(pair, SetOp::Add(pair)), MapOp::Remove(pair)];
    check_json::<OrMap<(u8, u8), OrSet<(u8, u8)>>>(ops);
}

#[test]
fn malformed_causal_state_is_refused() {
    let parse = |seen, live| {
        serde_json::from_str::<OrSet<u8>>(&format!(r#"[[["n0",1,0],{seen},{live}]]"#)).is_ok()
    };
    assert!(parse("[[1,2]]", "[[1,7]]"));
    assert!(!parse("[[2,1]]", "[]"), "an inverted range");
    assert!(!parse("[[1,2]]", "[[3,7]]"), "a dot outside the context");
    assert!(!parse("[[1,2]]", "[[1,7],[1,8]]"), "a repeated dot");
}
