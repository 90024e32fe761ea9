//! Lowering `sharding.lease_duration` node by node, in virtual time.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::Entities;
use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{TestCluster, run_cluster};
use greenroom_cluster::Cluster;
use greenroom_protocols::journal::MemoryDisk;
use greenroom_protocols::sharding::ShardLease;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::shop::{VOTERS, eventually, node_builder, wait_until_ready};

const LEARNER: &str = "n4";
const KEYS: u32 = 12;
const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(500);

/// Fewer heartbeats make virtual time cheaper.
const RAFT: &str = "
    raft.heartbeat_interval = '250ms'
    raft.election_timeout_min = '750ms'
    raft.election_timeout_max = '1250ms'";

struct Idle;

#[actor(remote = "shop/idle@1")]
impl Idle {
    #[message]
    fn activate(&mut self) -> bool {
        true
    }
}

#[derive(Clone)]
struct Process {
    cluster: Cluster,
    entities: Entities<u32, IdleMsg>,
    /// The lease of the latest activation of each key in this process.
    leases: Arc<Mutex<BTreeMap<u32, ShardLease>>>,
}

struct Nodes<'a> {
    world: &'a TestCluster,
    /// The lease duration with which nodes start.
    duration: Rc<Cell<Duration>>,
    running: Rc<RefCell<BTreeMap<&'static str, Process>>>,
}

impl Nodes<'_> {
    async fn start(&self, name: &'static str) {
        self.world.set_dns(&format!("{name}:7000"), &[name]);
        let (duration, running) = (Rc::clone(&self.duration), Rc::clone(&self.running));
        let disks = <(MemoryDisk, MemoryDisk)>::default();
        let setup = async move |system: System, node: NodeBuilder| {
            let millis = duration.get().as_millis();
            let config = format!("sharding = {{shard_count = 8, lease_duration = '{millis}ms'}}");
            let builder = node_builder(name, &disks).toml(RAFT).toml(&config);
            let builder = builder.configure_node(|_| node.down_after(Duration::MAX));
            let cluster = builder.start(&system).await.expect("start the node");
            let leases = Arc::<Mutex<BTreeMap<u32, ShardLease>>>::default();
            let recorded = Arc::clone(&leases);
            let entities = cluster.entities("idle", move |key: &u32, lease| {
                recorded.lock().insert(*key, lease);
                Idle
            });
            let entities = entities.await.expect("start the entities");
            let process = Process {
                cluster,
                entities,
                leases,
            };
            running.borrow_mut().insert(name, process);
        };
        self.world.start(name, setup).await;
    }

    fn processes(&self) -> Vec<Process> {
        self.running.borrow().values().cloned().collect()
    }

    fn kill(&self, name: &str) {
        self.running.borrow_mut().remove(name);
        self.world.kill(name);
    }

    async fn leader(&self) -> &'static str {
        let logs = self.processes()[0].cluster.inspect().await.logs;
        let leader = logs["greenroom.shards"].as_ref().expect("a leader");
        let voter = VOTERS.into_iter().find(|voter| *voter == leader.node);
        voter.expect("the leader is a voter")
    }

    /// Calls every entity from every node, and checks that none is active twice. Returns whether
    /// all have answered.
    async fn call_all(&self) -> bool {
        let processes = self.processes();
        let call = async |(process, key): (&Process, u32)| {
            let entity = process.entities.get(&key).expect("the key is valid");
            entity.activate().timeout(STEP).await.is_ok()
        };
        let calls = processes.iter();
        let calls = calls.flat_map(|process| (0..KEYS).map(move |key| (process, key)));
        let answers = join_all(calls.map(call)).await;
        let mut active = BTreeSet::new();
        for process in &processes {
            for (key, lease) in process.leases.lock().iter() {
                let is_second = lease.epoch().is_some() && !active.insert(*key);
                assert!(!is_second, "entity {key} is active on two nodes");
            }
        }
        answers.into_iter().all(|has_answered| has_answered)
    }

    async fn call_for(&self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            futures::future::join(self.call_all(), sleep(STEP)).await;
        }
    }
}

#[test]
fn entities_are_active_once_and_failover_follows_the_new_lease() {
    run_cluster(1, async |world| {
        let nodes = Nodes {
            world,
            duration: Rc::new(Cell::new(LONG)),
            running: Rc::default(),
        };
        join_all(["n1", "n2", "n3", LEARNER].map(|name| nodes.start(name))).await;
        let clusters = nodes.processes().into_iter().map(|it| it.cluster);
        wait_until_ready(&clusters.collect::<Vec<_>>()).await;
        let uses_learner = async || {
            nodes.call_all().await && !nodes.running.borrow()[LEARNER].leases.lock().is_empty()
        };
        eventually("the learner hosts entities", uses_learner).await;

        // The next coordinator has the short duration, while the learner holds a long lease.
        nodes.duration.set(SHORT);
        let leader = nodes.leader().await;
        for voter in VOTERS.into_iter().filter(|voter| *voter != leader) {
            nodes.kill(voter);
            world.restart(voter).await;
            nodes.call_for(Duration::from_secs(1)).await;
        }
        nodes.kill(leader);
        nodes.call_for(LONG + Duration::from_secs(3)).await;

        // Once the long leases have expired, no coordinator waits for them again.
        nodes.kill(LEARNER);
        join_all([leader, LEARNER].map(|name| world.restart(name))).await;
        eventually("all entities answer", async || nodes.call_all().await).await;
        nodes.kill(nodes.leader().await);
        let killed_at = Instant::now();
        eventually("all answer again", async || nodes.call_all().await).await;
        let elapsed = killed_at.elapsed();
        assert!(elapsed < SHORT + Duration::from_secs(5), "{elapsed:?}");
    });
}
