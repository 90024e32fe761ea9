//! Paxos registers: agreement, lost disks, changed voters and invalid input and backups.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::time::Duration;

use futures::future::join_all;
use greenroom::codec;
use greenroom::remote::{ReconnectingRef, RemoteMessage};
use greenroom::testkit::{ClusterFault, MemoryNetwork};
use greenroom_cluster::backup::{self, Store};
use greenroom_cluster::{Cluster, ClusterBuilder, ClusterBuilderExt, ClusterExt};
use greenroom_protocols::journal::MemoryStorage;
use greenroom_protocols::paxos::{MAX_VALUE_SIZE, PaxosError, PaxosRegister};
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::shop::{
    Deployment, VOTERS, assert_contains, simulation, start, stop, three_slow_voters,
    wait_until_ready,
};

/// The limit for a proposal that should succeed.
const LONG: Duration = Duration::from_secs(120);

/// The limit for a proposal that should time out. It covers joining and several retries.
const SHORT: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Plan {
    owner: String,
    weights: BTreeMap<String, f64>,
}

fn plan(owner: &str) -> Plan {
    Plan {
        owner: owner.to_owned(),
        weights: [("east".to_owned(), 0.5)].into(),
    }
}

async fn open(cluster: &Cluster) -> PaxosRegister<Plan> {
    cluster.paxos("plan").await.expect("start the register")
}

async fn start_with_register(builder: ClusterBuilder) -> (Cluster, PaxosRegister<Plan>) {
    let cluster = start(builder).await;
    let register = open(&cluster).await;
    (cluster, register)
}

/// The metrics of the register on a node that has joined.
#[derive(Debug, PartialEq)]
struct Metrics {
    is_acceptor: u64,
    chosen: u64,
    proposals: u64,
}

const IDLE_ACCEPTOR: Metrics = Metrics {
    is_acceptor: 1,
    chosen: 0,
    proposals: 0,
};

/// A node that does not vote, and whose only proposal has timed out.
const WAITING_PROPOSER: Metrics = Metrics {
    is_acceptor: 0,
    chosen: 0,
    proposals: 1,
};

/// Returns the metrics of the register, and checks that they show it as joined.
async fn metrics(cluster: &Cluster) -> Metrics {
    let info = cluster.inspect().await;
    let samples = &info.statistics["paxos_registers"]["plan"];
    let value = |name: &str| {
        let sample = samples.iter().find(|sample| sample.name == name);
        sample.expect("the register has the metric").value
    };
    assert_eq!(value("greenroom_paxos_joined"), 1);

    Metrics {
        is_acceptor: value("greenroom_paxos_is_acceptor"),
        chosen: value("greenroom_paxos_chosen"),
        proposals: value("greenroom_paxos_proposals_total"),
    }
}

/// Returns stopped nodes of which n1 and n2 have chosen `plan("first")`. n3 is an acceptor, but has
/// not heard of that value.
async fn chosen_without_n3() -> Deployment {
    let mut deployment = Deployment::default();
    let nodes = join_all(VOTERS.map(|name| start_with_register(deployment.builder(name)))).await;
    for (cluster, register) in &nodes {
        register.wait_until_joined().await.expect("join");
        assert_eq!(metrics(cluster).await, IDLE_ACCEPTOR);
    }

    stop(&nodes[2].0).await;
    let first = plan("first");
    assert_eq!(nodes[0].1.propose(&first, LONG).await, Ok(first));

    stop(&nodes[1].0).await;
    stop(&nodes[0].0).await;
    deployment
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn competing_proposers_agree_across_a_partition() {
    let nodes = simulation(4, async |cluster| open(&cluster).await);
    nodes.configure(three_slow_voters).run(1..2, async |sim| {
        let registers = join_all((0..3).map(|node| sim.node(node))).await;
        let learner = sim.node(3).await;

        for register in &registers {
            register.wait_until_joined().await.unwrap();
        }

        sim.inject(ClusterFault::Partition(vec![2]));
        let proposals = registers.iter().zip(VOTERS);
        let proposals =
            proposals.map(async |(paxos, name)| paxos.propose(&plan(name), SHORT).await);
        let results = join_all(proposals).await;
        let chosen = results[0].clone().unwrap();
        assert!([plan("n1"), plan("n2")].contains(&chosen));
        assert_eq!(results[1..], [Ok(chosen.clone()), Err(PaxosError::Timeout)]);
        assert_eq!(learner.wait_for_value().await, Ok(chosen.clone()));

        sim.heal(&ClusterFault::Partition(vec![2]));
        assert_eq!(registers[2].propose(&plan("late"), LONG).await, Ok(chosen));
    });
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn acceptor_that_lost_its_disk_does_not_vote() {
    let mut deployment = chosen_without_n3().await;
    deployment.disks.remove("n2");
    let (n2, register) = start_with_register(deployment.builder("n2")).await;
    let _n3 = start_with_register(deployment.builder("n3")).await;
    let result = register.propose(&plan("second"), SHORT).await;
    assert_eq!(result, Err(PaxosError::Timeout));
    assert_eq!(metrics(&n2).await, WAITING_PROPOSER);

    let (_n1, recovered) = start_with_register(deployment.builder("n1")).await;
    assert_eq!(recovered.wait_for_value().await, Ok(plan("first")));

    let result = register.propose(&plan("second"), LONG).await;
    assert_eq!(result, Ok(plan("first")));

    let expected = Metrics {
        is_acceptor: 0,
        chosen: 1,
        proposals: 2,
    };
    assert_eq!(metrics(&n2).await, expected);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn majority_of_changed_voters_cannot_choose_again() {
    let mut deployment = chosen_without_n3().await;
    let voters = ["n1", "n3", "n4"].map(|voter| (voter, format!("{voter}:7000")));
    let mut builder = |name| deployment.builder(name).voters(voters.clone());
    let _n3 = start_with_register(builder("n3")).await;
    let (n4, register) = start_with_register(builder("n4")).await;
    let result = register.propose(&plan("second"), SHORT).await;
    assert_eq!(result, Err(PaxosError::Timeout));
    assert_eq!(metrics(&n4).await, WAITING_PROPOSER);

    let _n1 = start_with_register(builder("n1")).await;
    let result = register.propose(&plan("second"), LONG).await;
    assert_eq!(result, Ok(plan("first")));
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn invalid_input_is_refused_and_changes_nothing() {
    let mut deployment = Deployment::default();
    let (n1, register) = start_with_register(deployment.builder("n1")).await;
    let error = n1.paxos::<Plan>("plan").await.unwrap_err();
    assert_contains(&error.to_string(), &["Paxos register", "already started"]);

    let error = n1.paxos::<Plan>("a/b").await.unwrap_err();
    assert_contains(&error.to_string(), &["use a name of"]);

    let oversized = plan(&"x".repeat(MAX_VALUE_SIZE));
    let result = register.propose(&oversized, LONG).await;
    assert!(matches!(result, Err(PaxosError::TooLarge(_))), "{result:?}");

    let n2 = deployment.start("n2").await;
    let mistyped = n2.paxos::<u64>("plan").await.unwrap();
    let large = plan(&"x".repeat(MAX_VALUE_SIZE - 100));
    let error = register.propose(&large, SHORT).await.unwrap_err();
    assert_contains(&error.to_string(), &["waiting for the voters n3;"]);
    assert_eq!(register.chosen(), Ok(None));

    // The proposal that timed out continues.
    let _n3 = start_with_register(deployment.builder("n3")).await;
    assert!(register.wait_for_value().await == Ok(large));

    let result = mistyped.propose(&7, Duration::MAX).await;
    assert!(matches!(result, Err(PaxosError::Decode(_))), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn single_voter_chooses_a_value_and_keeps_it_across_a_restart() {
    let mut deployment = Deployment::default();
    for owner in ["first", "second"] {
        let builder = deployment.builder("n1").voters([("n1", "n1:7000")]);
        let (node, register) = start_with_register(builder).await;
        let result = register.propose(&plan(owner), LONG).await;
        assert_eq!(result, Ok(plan("first")));
        stop(&node).await;
    }
}

/// Arbitrary bytes under the name of the register's message.
#[derive(Serialize, Deserialize)]
struct Packet(#[serde(with = "serde_bytes")] Vec<u8>);

impl RemoteMessage for Packet {
    const NAME: &'static str = "greenroom/paxos@1";
}

#[tokio::test(start_paused = true)]
async fn malformed_packets_change_nothing() {
    let mut deployment = Deployment::default();
    let (_n1, register) = start_with_register(deployment.builder("n1")).await;
    let n2 = deployment.start("n2").await;
    let inbox = ReconnectingRef::<Packet>::new(n2.node(), "n1", "greenroom/paxos/plan");
    let inbox = inbox.address("n1:7000");
    eventually("n2 reaches n1", async || inbox.resolve().await.is_ok()).await;

    let inbox = inbox.resolve().await.unwrap();
    // The sender, the ID of its journal, the variant `Chosen`, and the length of the value.
    let value = codec::encode(1, &plan("first")).unwrap();
    let mut chosen = b"\x02n2\x01\x03".to_vec();
    chosen.push(u8::try_from(value.len()).unwrap());
    chosen.extend(value);

    // Empty, an overlong integer, an unknown kind of message, and a truncated value.
    let truncated = &chosen[..chosen.len() - 1];
    for bytes in [&b""[..], &[0xff; 64], b"\x02n2\x01\x7f", truncated] {
        assert!(inbox.tell(Packet(bytes.to_vec())).await.is_ok());
    }

    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(register.chosen(), Ok(None));

    // The register still accepts a well-formed packet from the same sender.
    assert!(inbox.tell(Packet(chosen)).await.is_ok());
    let result = register.propose(&plan("second"), SHORT).await;
    assert_eq!(result, Ok(plan("first")));
}

#[tokio::test(start_paused = true)]
async fn shutdown_ends_waiting_calls() {
    let (n1, register) = start_with_register(Deployment::default().builder("n1")).await;
    let waiter = register.clone();
    let waiting = tokio::spawn(async move { waiter.propose(&plan("early"), Duration::MAX).await });
    tokio::time::sleep(Duration::from_secs(1)).await;
    stop(&n1).await;
    assert_eq!(waiting.await.unwrap(), Err(PaxosError::Stopped));

    let result = register.propose(&plan("late"), LONG).await;
    assert_eq!(result, Err(PaxosError::Stopped));
}

#[tokio::test(start_paused = true)]
async fn voters_from_discovery_are_the_acceptors() {
    let network = MemoryNetwork::default();
    let config = r#"
        cluster.expected_voters = 3
        discovery.addresses = ["n1:7000", "n2:7000", "n3:7000"]
    "#;

    let nodes = VOTERS.map(|name| {
        let network = network.clone();
        let builder = Cluster::builder().toml(config).node_name(name);
        let builder = builder.listen(format!("{name}:7000"));
        let builder = builder.storage(MemoryStorage::default(), MemoryStorage::default());
        start_with_register(builder.configure_node(move |node| node.with_network(&network)))
    });

    let nodes = join_all(nodes).await;
    for (cluster, register) in &nodes {
        register.wait_until_joined().await.unwrap();
        assert_eq!(metrics(cluster).await, IDLE_ACCEPTOR);
    }

    let first = plan("first");
    assert_eq!(nodes[0].1.propose(&first, LONG).await, Ok(first.clone()));
    assert_eq!(nodes[1].1.propose(&plan("second"), LONG).await, Ok(first));
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn value_outlives_all_of_its_acceptors() {
    let mut deployment = Deployment::default();
    let nodes = join_all(VOTERS.map(|name| start_with_register(deployment.builder(name)))).await;
    let first = plan("first");
    assert_eq!(nodes[0].1.propose(&first, LONG).await, Ok(first.clone()));

    for (name, (old, _)) in VOTERS.into_iter().zip(&nodes) {
        stop(old).await;
        deployment.disks.remove(name);
        let (_, register) = start_with_register(deployment.builder(name)).await;
        let result = register.propose(&plan(name), LONG).await;
        assert_eq!(result, Ok(first.clone()));
    }
}

#[tokio::test(start_paused = true)]
async fn proposal_without_waiting_is_chosen() {
    let mut deployment = Deployment::default();
    let nodes = join_all(VOTERS.map(|name| start_with_register(deployment.builder(name)))).await;
    let first = plan("first");
    let register = &nodes[0].1;
    register.propose(&first, Duration::ZERO).await.unwrap_err();

    let result = register.propose(&plan("second"), LONG).await;
    assert_eq!(result, Ok(first.clone()));

    let result = register.propose(&plan("third"), Duration::ZERO).await;
    assert_eq!(result, Ok(first));
}

#[tokio::test]
async fn value_is_restored_from_a_backup_under_another_node_name() {
    let dir = TempDir::new().unwrap();
    let old = dir.path().join("old");
    let new = dir.path().join("new");
    let (node, register) = start_with_register(Cluster::builder().data_dir(old)).await;
    let first = plan("first");
    assert_eq!(register.propose(&first, LONG).await, Ok(first.clone()));

    wait_until_ready(std::slice::from_ref(&node)).await;
    let mut bytes = Vec::new();
    node.backup(Store::Replicated, &mut bytes).await.unwrap();
    stop(&node).await;

    let name = "new".parse().unwrap();
    let restored = backup::restore(Cursor::new(bytes), &new, &name, 1).await;
    restored.unwrap();

    let builder = Cluster::builder().data_dir(new).node_name("new");
    let (node, register) = start_with_register(builder.cluster_id(1)).await;
    assert_eq!(register.propose(&plan("second"), LONG).await, Ok(first));

    stop(&node).await;
}
