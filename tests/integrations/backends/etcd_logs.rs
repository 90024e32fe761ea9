//! Logs whose entries are in etcd or in PostgreSQL: contention, snapshots and lost entries.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use greenroom::Epoch;
use greenroom::System;
use greenroom::consistency::Consistency::{Causal, Eventual, Linearizable, Sequential};
use greenroom::consistency::{ConsistencyError, ConsistentLog, LogSet, SessionToken};
use greenroom::postgres::Postgres;
use greenroom::replicated_log::{GroupId, LeaderInfo, ProposeError, ReplicatedLog, StateMachine};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::replicated_log::LeaderLease;
use greenroom::unstable::replicated_log::external::{
    Election, ExternalLogExt, LogStore, Position, PostgresLogStore,
};
use greenroom_support::wait::eventually;
use greenroom_support::{etcd, postgres};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

use crate::etcd::{DEADLINE, LONG_TTL, fatal_error, node};
use crate::shop::{Counter, add, assert_contains, counters, start, stop, wait_until_ready};

/// Issues numbered tickets, and keeps the first attachments.
#[derive(Default, Serialize, Deserialize)]
struct Tickets {
    last: u64,
    attachments: Vec<Bytes>,
}

impl StateMachine for Tickets {
    type Command = Bytes;
    type Response = u64;

    fn apply(&mut self, attachment: Bytes) -> u64 {
        if self.attachments.len() < 2 {
            self.attachments.push(attachment);
        }
        self.last += 1;
        self.last
    }
}

type Log = ReplicatedLog<Tickets>;

async fn ticket(log: &Log, size: usize) -> u64 {
    let attachment = Bytes::from(vec![7; size]);
    log.propose(&attachment).await.expect("issue a ticket")
}

/// Makes the state larger than an etcd request, and issues tickets from all `logs` at once until
/// `is_trimmed`. Returns the number of tickets.
async fn fill(logs: &[Log], is_trimmed: impl AsyncFn() -> bool) -> u64 {
    let large = join_all([0; 2].map(|_| ticket(&logs[0], 900_000))).await;
    let mut tickets = BTreeSet::from_iter(large);
    while !is_trimmed().await {
        assert!(tickets.len() < 10_000, "no entries were deleted");

        let clients = logs.iter().map(async |log| {
            let mut tickets = Vec::new();
            for _ in 0..20 {
                tickets.extend(join_all([0; 2].map(|_| ticket(log, 8_000))).await);
            }
            tickets
        });

        for number in join_all(clients).await.concat() {
            assert!(tickets.insert(number), "ticket {number} was issued twice");
        }
    }

    let count = tickets.len() as u64;
    for log in logs {
        assert_eq!(log.read(|state| state.last).await, Ok(count));
    }

    count
}

async fn assert_restored(log: &Log, count: u64) {
    let state = log.read(|state| (state.last, state.attachments.concat().len()));
    assert_eq!(state.await, Ok((count, 1_800_000)));
    assert_eq!(ticket(log, 0).await, count + 1);
}

/// Checks that a session reads its writes on another replica of a new log named `sessions`.
async fn check_session_tokens(writer: ConsistentLog<Tickets>, reader: ConsistentLog<Tickets>) {
    let reader = reader.with_timeout(DEADLINE);
    let mut token = SessionToken::default();
    let last = |tickets: &Tickets| tickets.last;
    for (number, level) in (1_u64..).zip([Causal, Sequential, Linearizable]) {
        assert_eq!(writer.propose(&mut token, Bytes::new()).await, Ok(number));
        assert_eq!(reader.read(level, &mut token, last).await, Ok(number));
        assert_eq!(reader.read(Eventual, &mut token, last).await, Ok(number));
    }

    let mut ahead: SessionToken = format!("{token}0")
        .parse()
        .expect("the token is well-formed");
    let unknown = ConsistencyError::UnknownPosition("sessions".to_owned());
    assert_eq!(reader.read(Causal, &mut ahead, last).await, Err(unknown));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn etcd_log_is_shared_and_trimmed() {
    let etcd = etcd::Server::start();
    let join = async |name| start(node(&etcd, name).toml(LONG_TTL)).await;
    let mut nodes = join_all(["n1", "n2", "n3", "n4"].map(join)).await;
    let logs = join_all(
        nodes
            .iter()
            .map(async |node| node.log("tickets").await.unwrap()),
    )
    .await;

    let prefix = "/greenroom/shop/logs/tickets/";
    let keys = |kind| etcd.etcdctl(&["get", "--keys-only", "--prefix", &format!("{prefix}{kind}")]);
    let count = fill(&logs, async || {
        !keys("entries/00000000000000000000").contains(prefix)
    })
    .await;
    eventually("only one snapshot remains", async || {
        keys("chunks").matches(prefix).count() == 2
    })
    .await;

    // The nodes have raced for each leadership, and none may have overwritten the winner.
    let leaders = etcd.etcdctl(&["get", "--prefix", "/greenroom/shop/leaders/", "-w=fields"]);
    let versions = leaders
        .lines()
        .filter(|line| line.starts_with("\"Version\""));
    assert_eq!(BTreeSet::from_iter(versions), ["\"Version\" : 1"].into());

    nodes.push(join("n5").await);
    assert_restored(&nodes[4].log("tickets").await.unwrap(), count).await;

    let too_large = logs[0].propose(&vec![0; 1 << 20].into()).await;
    assert!(matches!(too_large, Err(ProposeError::TooLarge { .. })));

    let writer = nodes[0].consistent_log("sessions").await.unwrap();
    let reader = nodes[1].consistent_log("sessions").await.unwrap();
    check_session_tokens(writer, reader).await;

    // A node that finds entries missing stops the others, even those that do not use the log.
    nodes.push(start(node(&etcd, "n6")).await);
    etcd.etcdctl(&["del", "--prefix", &format!("{prefix}entries")]);
    assert_contains(&fatal_error(&nodes[5]).await, &["has_lost_data=true"]);

    join_all(nodes.iter().map(fatal_error)).await;
}

/// An election that this node has won.
#[derive(Debug)]
struct Elected(Arc<LeaderLease>);

impl Election for Elected {
    fn lease(&self) -> &Arc<LeaderLease> {
        &self.0
    }

    fn leader(&self) -> Option<LeaderInfo> {
        None
    }
}

/// Starts a replica that considers itself the leader, so that replicas race to write snapshots.
async fn postgres_log<A: StateMachine>(system: &System, url: &str, name: &str) -> ReplicatedLog<A> {
    let postgres = Postgres::new(url).expect("the URL is valid");
    let store = PostgresLogStore::open(&postgres, name).await;
    let lease = LeaderLease::new(Instant::now());
    lease.on_elected(Epoch::first(GroupId(1)));
    lease.extend(DEADLINE * 10);

    ReplicatedLog::from_store(system, name, store.expect("open"), Elected(lease), 0)
}

async fn connect(server: &postgres::Server) -> tokio_postgres::Client {
    let url = server.connection_string();
    let connected = tokio_postgres::connect(&url, tokio_postgres::NoTls).await;
    let (client, connection) = connected.expect("connect");
    tokio::spawn(connection);
    client
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn postgres_log_is_shared_trimmed_and_durable() {
    // Only a synchronous commit survives the crash below.
    let options = "-c fsync=off -c synchronous_commit=off -c wal_writer_delay=10s";
    let server = postgres::Server::start_with_options(options).unwrap();
    let pooler = server.pgbouncer();
    let system = System::new("shop");
    let open = || postgres_log::<Tickets>(&system, &pooler.connection_string, "tickets");
    let logs = join_all([open(), open(), open()]).await;
    let client = connect(&server).await;
    let first = "SELECT FROM greenroom_log_entries WHERE index = 1";
    let count = fill(&logs, async || {
        client.query(first, &[]).await.unwrap().is_empty()
    })
    .await;
    assert_restored(&open().await, count).await;

    let open_sessions = async || {
        let log = postgres_log(&system, &pooler.connection_string, "sessions").await;
        LogSet::new(&system)
            .add::<Tickets>("sessions", log)
            .unwrap()
    };
    check_session_tokens(open_sessions().await, open_sessions().await).await;

    server.kill();
    server.start_process();
    eventually("it reconnects", async || logs[0].read(|_| ()).await.is_ok()).await;
    assert_eq!(ticket(&logs[0], 0).await, count + 2);

    system.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn replaced_entry_is_a_fatal_error() {
    let server = postgres::Server::start_with_options("-c fsync=off").unwrap();
    let system = System::new("shop");
    let log: Log = postgres_log(&system, &server.connection_string(), "tickets").await;
    assert_eq!([ticket(&log, 0).await, ticket(&log, 0).await], [1, 2]);

    // As after a failover that has lost the second entry, once another node has appended one.
    let replace = "UPDATE greenroom_log_entries
        SET entry = (SELECT entry FROM greenroom_log_entries WHERE index = 1)";
    connect(&server).await.batch_execute(replace).await.unwrap();
    assert_eq!(log.propose(&Bytes::new()).await, Err(ProposeError::Stopped));

    let failure = timeout(DEADLINE, system.failed()).await.unwrap();
    assert_contains(&failure.to_string(), &["another entry at index 2"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd and PostgreSQL"]
async fn entities_and_decisions_are_in_postgres_and_outlast_all_nodes() {
    let etcd = etcd::Server::start();
    let server = postgres::Server::start_with_options("-c fsync=off").unwrap();
    for (name, run) in [("n1", 1), ("n2", 2)] {
        let builder = node(&etcd, name).toml("sharding.lease_duration = '1s'");
        let cluster = start(builder.postgres(server.connection_string())).await;
        assert_eq!(add(&counters(&cluster).await, "runs", 1).await, run);

        let coordinator = timeout(DEADLINE, cluster.coordinator()).await;
        coordinator.unwrap().unwrap();
        wait_until_ready(std::slice::from_ref(&cluster)).await;
        stop(&cluster).await;
    }

    let query = "SELECT FROM greenroom_shop.greenroom_logs WHERE log = 'greenroom.decisions'";
    assert_eq!(
        connect(&server)
            .await
            .query(query, &[])
            .await
            .unwrap()
            .len(),
        1
    );

    let prefix = "/greenroom/shop/logs/greenroom.decisions";
    assert_eq!(etcd.etcdctl(&["get", "--prefix", prefix]), "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd and PostgreSQL"]
async fn database_can_be_added_until_decisions_are_in_etcd() {
    let etcd = etcd::Server::start();
    let server = postgres::Server::start_with_options("-c fsync=off").unwrap();
    let without = |name: &str| node(&etcd, "n1").cluster_name(name).toml(LONG_TTL);
    let with = |name| {
        without(name)
            .node_name("n2")
            .postgres(server.connection_string())
    };

    let forgetful = start(without("shop")).await;
    let refused = forgetful.durable(|_| Counter);
    assert_contains(
        &refused.await.err().unwrap().to_string(),
        &["give a database"],
    );

    wait_until_ready(std::slice::from_ref(&forgetful)).await;
    let corrected = start(with("shop")).await;
    corrected.coordinator().await.unwrap();

    eventually("the node with the database leads its logs", async || {
        let leader = corrected.inspect().await.logs.remove("greenroom.decisions");
        leader.flatten().is_some_and(|leader| leader.node == "n2")
    })
    .await;

    // Its decisions would be in a log that no other node reads.
    assert!(forgetful.coordinator().await.is_err());
    assert_contains(&fatal_error(&forgetful).await, &["is in the PostgreSQL"]);

    let idle = start(without("shop")).await;
    assert_contains(&fatal_error(&idle).await, &["is in the PostgreSQL"]);

    stop(&corrected).await;

    let first = start(without("bank")).await;
    first.coordinator().await.unwrap();
    let second = start(with("bank")).await;
    assert!(second.coordinator().await.is_err());
    assert_contains(&fatal_error(&second).await, &["is in the replicated logs"]);

    stop(&first).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn postgres_log_leaves_a_standby_when_the_address_moves() {
    let server = || postgres::Server::start_with_options("-c fsync=off").unwrap();
    let (old, new, dir) = (server(), server(), TempDir::new().unwrap());
    let socket_dir = |server: &postgres::Server| {
        let url = server.connection_string();
        url.split([' ', '=']).nth(1).unwrap().to_owned()
    };
    let open = async |url: &str| {
        let postgres = Postgres::new(url).unwrap();
        PostgresLogStore::open(&postgres, "tickets").await.unwrap()
    };

    open(&new.connection_string()).await;

    // The link stands in for a DNS name that follows the primary with a delay.
    let link = dir.path().join("primary");
    symlink(socket_dir(&old), &link).unwrap();
    let url = old.connection_string();
    let store = open(&url.replace(&socket_dir(&old), link.to_str().unwrap())).await;
    let read = async || store.sync(Position::default(), None).await;

    fs::write(format!("{}/data/standby.signal", socket_dir(&old)), "").unwrap();
    old.kill();
    old.start_process();

    eventually("it refuses the standby", async || {
        read()
            .await
            .is_err_and(|error| error.to_string().contains("standby"))
    })
    .await;

    fs::remove_file(&link).unwrap();
    symlink(socket_dir(&new), &link).unwrap();
    eventually("it reads from the primary", async || read().await.is_ok()).await;
}

/// With one thread, the command is queued before the replica's first request.
#[tokio::test]
#[ignore = "requires etcd"]
async fn replica_that_is_far_behind_catches_up_before_it_appends() {
    let etcd = etcd::Server::start();
    let join = async |name| start(node(&etcd, name).toml(LONG_TTL)).await;
    let nodes = join_all(["n1", "n2"].map(join)).await;
    let busy: Log = nodes[0].log("tickets").await.unwrap();
    for _ in 0..200 {
        ticket(&busy, 0).await;
    }

    // Readers would not find an entry that is keyed by the start of the log.
    let late: Log = nodes[1].log("tickets").await.unwrap();
    assert_eq!(ticket(&late, 0).await, 201);
    assert_eq!(ticket(&busy, 0).await, 202);

    join_all(nodes.iter().map(stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn command_above_the_quota_is_unknown_and_the_log_recovers() {
    let etcd = etcd::Server::start_with("http", &["--quota-backend-bytes=900000"]);
    let cluster = start(node(&etcd, "n1").toml(LONG_TTL)).await;
    let log: Log = cluster.log("tickets").await.unwrap();
    assert_eq!(ticket(&log, 0).await, 1);

    // etcd can apply a write that it answers with "database space exceeded".
    let large = Bytes::from(vec![7; 1_000_000]);
    assert_eq!(log.propose(&large).await, Err(ProposeError::Unknown));

    etcd.etcdctl(&["alarm", "disarm"]);
    let last = log.read(|state| state.last).await.unwrap();
    assert_eq!(ticket(&log, 0).await, last + 1);

    stop(&cluster).await;
}
