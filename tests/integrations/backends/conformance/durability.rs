//! Every durable component keeps its data when all nodes restart, on every backend.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use std::{env, fs};

use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all, try_join_all};
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::consistency::SessionToken;
use greenroom::crdt::{CrdtConsistency, GCounter, ReplicatorConfig};
use greenroom::durable::{EntityContext, Schedule, entity};
use greenroom::pbft::{PbftConfig, SigningKey};
use greenroom::replicated_log::StateMachine;
use greenroom::testkit::MemoryNetwork;
use greenroom::two_phase::{
    ParticipantKey, TableOperation, TableTransaction, TransactionalTable, TwoPhaseConfig,
};
use greenroom::unstable::journal::{JournalExt, WriteBatch};
use greenroom::{ActorResult, Failure, System};
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

use crate::orders::Services;
use crate::shop::{VOTERS, add, counters, start_in, stop, wait_until_ready};

/// PBFT needs four.
const NODES: [&str; 4] = ["n1", "n2", "n3", "n4"];

/// Also for single requests: on PostgreSQL, a write queues behind the recovery of the node's other
/// journals, and each round trip waits for the one thread that runs all nodes.
const DEADLINE: Duration = Duration::from_secs(90);

/// Timeouts that a busy machine does not trigger.
const SHARDING: &str = "sharding = {shard_count = 4, lease_duration = '3s'}";
const RAFT: &str = "raft.heartbeat_interval = '200ms'
    raft.election_timeout_min = '1s'
    raft.election_timeout_max = '2s'";

/// Starts a component, and writes to it in the run with the given number. Returns a number that is
/// higher than in the previous run only if the data of that run has survived.
type Advance = for<'a> fn(&'a [Cluster], u64) -> LocalBoxFuture<'a, Result<u64, Failure>>;

const COMPONENTS: [(&str, Advance); 11] = [
    ("log", |nodes, _| log(nodes).boxed_local()),
    ("consistent log", |nodes, _| consistent(nodes).boxed_local()),
    ("lock", |nodes, _| lock(nodes).boxed_local()),
    ("timers", |nodes, run| timers(nodes, run).boxed_local()),
    ("journal", |nodes, run| journal(nodes, run).boxed_local()),
    ("entities", |nodes, _| entities(nodes).boxed_local()),
    ("sagas", |nodes, run| sagas(nodes, run).boxed_local()),
    ("2PC", |nodes, _| two_phase(nodes).boxed_local()),
    ("Paxos", |nodes, run| paxos(nodes, run).boxed_local()),
    ("PBFT", |nodes, _| pbft(nodes).boxed_local()),
    ("replicator", |nodes, _| replicator(nodes).boxed_local()),
];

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

#[derive(Serialize, Deserialize)]
struct Increment;

impl TableOperation for Increment {
    type Row = u64;

    fn execute(&self, table: &mut TableTransaction<'_, u64>) -> ActorResult {
        let count = table.get("count")?.unwrap_or_default() + 1;
        Ok(table.put("count", count)?)
    }
}

struct Alarms;

#[entity(name = "alarms", state = bool)]
impl Alarms {
    /// Sets a timer for `run`, and returns the number of timers.
    #[message]
    fn arm(&self, run: u64, ctx: &mut EntityContext<Self>) -> u64 {
        let tomorrow = Schedule::after(Duration::from_secs(86_400));
        ctx.set_timer(run, tomorrow).ring();
        let timers = (0..=run).filter(|timer| ctx.has_timer(timer));
        timers.count() as u64
    }

    #[message]
    fn ring(&self, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = true;
    }
}

async fn log(nodes: &[Cluster]) -> Result<u64, Failure> {
    let logs = try_join_all(nodes.iter().map(|node| node.log::<Sum>("sum"))).await?;
    let has_leader = async || logs[0].read(|_| ()).await.is_ok();
    eventually("the log has a leader", has_leader).await;
    Ok(logs[0].propose(&1).await?)
}

async fn consistent(nodes: &[Cluster]) -> Result<u64, Failure> {
    let logs = nodes.iter().map(|node| node.consistent_log::<Sum>("total"));
    let logs = try_join_all(logs).await?;
    wait_until_ready(&nodes[..1]).await;
    Ok(logs[0].propose(&mut SessionToken::default(), 1).await?)
}

async fn lock(nodes: &[Cluster]) -> Result<u64, Failure> {
    let lock = nodes[0].lock("import").await?;
    let token = lock.run(DEADLINE, async |lease| lease.fence(())).await?;
    Ok(token.expect("the lock is held").epoch().number())
}

async fn timers(nodes: &[Cluster], run: u64) -> Result<u64, Failure> {
    let alarms = nodes[0].durable(|_| Alarms).await?;
    Ok(alarms.get("ann").arm(run).timeout(DEADLINE).await?)
}

async fn journal(nodes: &[Cluster], run: u64) -> Result<u64, Failure> {
    let journal = nodes[0].journal("runs")?;
    let mut batch = WriteBatch::default();
    batch.put(0, run, Vec::new());
    journal.write(batch).await?;
    Ok(journal.read_all(0).await?.len() as u64)
}

async fn entities(nodes: &[Cluster]) -> Result<u64, Failure> {
    let counters = join_all(nodes.iter().map(counters)).await;
    Ok(add(&counters[0], "runs", 1).await)
}

async fn sagas(nodes: &[Cluster], run: u64) -> Result<u64, Failure> {
    let services = Services::default();
    let orders = join_all(nodes.iter().map(|node| services.orders(node, 1))).await;
    orders[0].set_timeout(DEADLINE);
    crate::orders::run_order(&orders[0], run).await?;

    let outcomes = try_join_all((0..=run).map(|id| orders[0].outcome(id.to_string()))).await?;
    Ok(outcomes.iter().flatten().count() as u64)
}

async fn two_phase(nodes: &[Cluster]) -> Result<u64, Failure> {
    let table = Arc::new(TransactionalTable::new(nodes[0].journal("table")?));
    let key = ParticipantKey::from_static("table");
    let participant = nodes[0].participant(&key, Arc::clone(&table)).await?;

    let coordinator = nodes[0].coordinator().await?;
    coordinator
        .begin()
        .enlist(&key, &Increment)
        .commit()
        .await?;

    let is_finished = async || {
        participant
            .in_doubt()
            .await
            .is_ok_and(|branches| branches.is_empty())
    };
    eventually("the participant has committed", is_finished).await;
    Ok(table.rows().await["count"])
}

async fn paxos(nodes: &[Cluster], run: u64) -> Result<u64, Failure> {
    let registers = try_join_all(nodes.iter().map(|node| node.paxos::<u64>("first"))).await?;
    Ok(run - registers[0].propose(&run, DEADLINE).await?)
}

async fn pbft(nodes: &[Cluster]) -> Result<u64, Failure> {
    let key = |node: &str| SigningKey::from_seed(&[node.as_bytes()[1]; 32]);
    let groups = nodes.iter().map(|node| {
        let config = PbftConfig::new(key(node.node().name())).checkpoint_interval(2);
        let add = |config: PbftConfig, name: &str| config.replica(name, key(name).public_key());
        node.pbft::<Sum>("group", NODES.into_iter().fold(config, add))
    });
    let groups = try_join_all(groups).await?;

    // Two commands are in a snapshot, and one is in the log.
    groups[0].propose(&1).await?;
    groups[0].propose(&1).await?;
    Ok(groups[0].propose(&1).await?)
}

async fn replicator(nodes: &[Cluster]) -> Result<u64, Failure> {
    let config = || ReplicatorConfig::durable().request_timeout(DEADLINE);
    let start = |node| Cluster::replicator::<u8, GCounter>(node, "hits", config());
    let hits = try_join_all(nodes.iter().map(start)).await?;
    hits[0].update(0, 1, CrdtConsistency::Local).await?;

    let has_majority = async || hits[0].keys(CrdtConsistency::Majority).await.is_ok();
    eventually("the replicator has a majority", has_majority).await;
    Ok(hits[0].get(0, CrdtConsistency::Local).await?.value())
}

/// The result of [`Advance`] for each component.
type Values = BTreeMap<String, u64>;

/// Starts the cluster in `directory`, advances all components but those that the backend `refuses`,
/// and stops it.
async fn run_cluster(
    directory: &Path,
    run: u64,
    system: &dyn Fn() -> System,
    backend: &dyn Fn(ClusterBuilder) -> ClusterBuilder,
    refuses: &[&str],
) -> Values {
    let mut components = COMPONENTS.to_vec();
    components.retain(|(name, _)| !refuses.contains(name));

    let network = MemoryNetwork::default();
    let nodes = NODES.map(|name| {
        let network = network.clone();
        let builder = Cluster::builder().toml(SHARDING);
        let builder = builder.node_name(name).listen(format!("{name}:7000"));
        let builder = builder.data_dir(directory.join(name));
        let builder = builder.two_phase(TwoPhaseConfig::default().prepare_timeout(DEADLINE));

        // The components start only once the nodes are ready.
        let builder = builder.toml("health.allow_stranded = true");
        let builder = backend(builder).configure_node(move |node| node.with_network(&network));
        start_in(system(), builder)
    });

    let nodes = join_all(nodes).await;
    wait_until_ready(&nodes).await;

    let values = components.iter().map(async |(name, advance)| {
        match timeout(DEADLINE, advance(&nodes, run)).await {
            Ok(Ok(value)) => ((*name).to_owned(), value),
            failed => panic!("{name} failed in run {run}: {failed:?}"),
        }
    });

    let values = join_all(values).await;
    join_all(nodes.iter().map(stop)).await;
    Values::from_iter(values)
}

fn assert_advanced(before: &Values, after: &Values) {
    let lost = Vec::from_iter(before.keys().filter(|&name| after[name] <= before[name]));
    assert!(lost.is_empty(), "these have lost their data: {lost:?}");
}

/// Runs the cluster twice.
async fn check(backend: impl Fn(ClusterBuilder) -> ClusterBuilder, refuses: &[&str]) {
    let directory = TempDir::new().expect("create a directory");
    let system = || System::new("shop");
    let before = run_cluster(directory.path(), 0, &system, &backend, refuses).await;
    let after = run_cluster(directory.path(), 1, &system, &backend, refuses).await;
    assert_advanced(&before, &after);
}

fn embedded(builder: ClusterBuilder) -> ClusterBuilder {
    let voters = VOTERS.map(|voter| (voter, format!("{voter}:7000")));
    builder.voters(voters).toml(RAFT)
}

#[cfg(unix)]
fn postgres() -> greenroom_support::postgres::Server {
    let server = greenroom_support::postgres::Server::start_with_options("-c fsync=off");
    server.expect("PostgreSQL is installed")
}

#[tokio::test]
async fn embedded_raft() {
    check(embedded, &[]).await;
}

/// The first run was made by the release that wrote each archive. Never change those.
#[tokio::test]
async fn released_formats_of_all_components_stay_readable_smoke() {
    read_archive("formats/components-1.tar.gz").await;
    read_archive("formats/components-2.tar.gz").await;
}

async fn read_archive(path: &str) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    let tar = |directory: &TempDir, options: &[&str]| {
        let mut command = Command::new("tar");
        command.args(options).arg(&archive).arg(".");
        assert!(command.current_dir(directory).status().unwrap().success());
    };

    let run = async |directory: &TempDir, run: u64| {
        // The dates are fixed, so that no timer fires and no saga expires between the runs.
        let date = UNIX_EPOCH + Duration::from_secs(1_800_000_000 + 300 * run);
        let started = Instant::now();
        let clock = move || date + started.elapsed();
        let system = || System::builder("shop").wall_clock(clock).build();
        run_cluster(directory.path(), run, &system, &embedded, &[]).await
    };

    if env::var("GREENROOM_GOLDEN").is_ok_and(|mode| mode == "write") && !archive.exists() {
        let directory = TempDir::new().unwrap();
        let values = serde_json::to_vec(&run(&directory, 0).await).unwrap();
        fs::write(directory.path().join("values.json"), values).unwrap();
        tar(&directory, &["--owner=0", "--group=0", "-czf"]);
    }

    let directory = TempDir::new().unwrap();
    tar(&directory, &["-xzf"]);
    let before = fs::read(directory.path().join("values.json")).unwrap();
    let after = run(&directory, 1).await;
    assert_advanced(&serde_json::from_slice(&before).unwrap(), &after);
}

#[tokio::test]
#[ignore = "slow"]
async fn embedded_raft_with_discovery_slow() {
    let addresses = NODES.map(|name| format!("{name}:7000"));
    let config = format!("cluster.expected_voters = 3\ndiscovery.addresses = {addresses:?}");
    check(|builder| builder.toml(&config).toml(RAFT), &[]).await;
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn embedded_raft_and_postgres() {
    let postgres = postgres();
    let url = postgres.connection_string();
    check(|builder| embedded(builder).postgres(&url), &[]).await;
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn postgres_alone() {
    let postgres = postgres();
    let url = postgres.connection_string();
    check(|builder| builder.postgres(&url), &["Paxos"]).await;
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "requires etcd and PostgreSQL"]
async fn etcd_and_postgres() {
    let etcd = greenroom_support::etcd::Server::start();
    let postgres = postgres();
    let url = postgres.connection_string();
    let backend = |builder: ClusterBuilder| builder.etcd([etcd.url()]).postgres(&url);
    check(backend, &["Paxos"]).await;
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "requires etcd"]
async fn etcd_alone() {
    let etcd = greenroom_support::etcd::Server::start();
    let need_database = [
        "timers",
        "journal",
        "entities",
        "sagas",
        "2PC",
        "PBFT",
        "replicator",
    ];

    let refuses = [&need_database[..], &["Paxos"]].concat();
    check(|builder| builder.etcd([etcd.url()]), &refuses).await;
}
