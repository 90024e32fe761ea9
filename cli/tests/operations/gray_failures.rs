//! Nodes that are slow, half connected, out of resources or being changed. These tests check what
//! happens, and the `availability` benchmark measures how soon.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::time::Duration;

use greenroom_harness::http::send;
use greenroom_harness::testbed::{Backend, GrayFailure, LONG_TIMEOUTS, NODES, Testbed};
use greenroom_harness::{Cli, Rig, assert_contains, program};
use greenroom_support::wait::eventually;
use rustix::process::{Resource, Rlimit, Signal, prlimit};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Requests per second, which leaves processor time for other tests.
const RATE: u32 = 10;

/// Checks that `node` gives up all its work, says `why`, and takes its shards back afterwards.
async fn check_handover(testbed: &Testbed, node: usize, failure: GrayFailure, why: &str) {
    testbed.inject(node, failure).await;
    let has_given_up = async || {
        let status = testbed.status(node).await;
        status["shards"] == 0 && status["not_ready"].to_string().contains(why)
    };

    eventually(
        &format!("the node gives up its shards: {why}"),
        has_given_up,
    )
    .await;

    for other in [1, 2].map(|offset| (node + offset) % 3) {
        let has_taken_over = async || {
            let status = testbed.status(other).await;
            let mut logs = status["logs"].as_object().into_iter().flatten();
            logs.all(|(_, log)| log["leader"] != NODES[node])
                && status["not_ready"].as_array().is_some_and(Vec::is_empty)
                && status["shards"].as_u64() >= Some(7)
        };
        eventually("the others take over", has_taken_over).await;

        for counter in 0..16 {
            let name = NODES[other];
            let key = format!("{failure:?}{other}");
            testbed
                .rig
                .increment(name, &format!("x{counter}"), &key)
                .await;
        }
    }

    // Its lease can expire, and its shards move, before its checks have failed for long enough.
    let says_so = async || (testbed.rig.log(NODES[node])).contains("the node is impaired");
    eventually("the node logs that it is impaired", says_so).await;
    testbed.heal();
    testbed.wait_until_settled().await;
}

/// Starts nodes that take their work back sooner than by default.
async fn start(backend: Backend) -> Testbed {
    let configure = |rig: &mut Rig| {
        rig.settings
            .insert("health.recovery_duration", "500ms".to_owned());
    };
    let mut testbed = Testbed::start(backend, configure).await;
    testbed.start_traffic(RATE);

    testbed
}

#[tokio::test]
async fn raft_node_with_a_slow_disk_or_without_its_leader_hands_its_work_over() {
    let mut testbed = start(Backend::Raft).await;
    let leader = testbed.concentrate_leaders().await;
    let why = "max_disk_latency";
    check_handover(&testbed, leader, GrayFailure::SlowDisk(300), why).await;

    let follower = (testbed.concentrate_leaders().await + 1) % 3;
    check_handover(&testbed, follower, GrayFailure::LostStore, "no leader").await;
    testbed.finish_traffic().await;
}

#[tokio::test]
#[ignore = "requires etcd and PostgreSQL"]
async fn etcd_leader_without_its_peers_or_its_database_hands_its_work_over() {
    let mut testbed = start(Backend::EtcdAndPostgres).await;
    for (failure, why) in [
        (GrayFailure::Isolated, "the node is isolated"),
        (GrayFailure::LostStore, "PostgreSQL"),
    ] {
        let leader = testbed.leader_of("greenroom.shards").await;
        check_handover(&testbed, leader, failure, why).await;
    }

    let postgres = testbed.postgres.as_ref().expect("there is a database");
    for (is_read_only, expected) in [(true, "the database is read-only"), (false, "[]")] {
        postgres.psql(&format!(
            "ALTER SYSTEM SET default_transaction_read_only = {is_read_only}"
        ));
        postgres.psql("SELECT pg_reload_conf()");

        for node in 0..NODES.len() {
            let says_so = async || {
                let status = testbed.status(node).await;
                status["not_ready"].to_string().contains(expected)
            };
            eventually(expected, says_so).await;
        }
    }

    testbed.finish_traffic().await;
    check_tls_is_refused(&mut testbed, "stop all nodes first").await;

    let rig = &mut testbed.rig;
    assert!(rig.stop("n3", Signal::TERM).await);

    let before = rig.settings.clone();
    for key in ["cluster.name", "etcd.prefix", "etcd.endpoints"] {
        match key {
            "etcd.endpoints" => rig.settings.remove(key),
            _ => rig.settings.insert(key, "other".to_owned()),
        };

        rig.spawn("n3");
        let refusal = format!("`{key}`: is ");
        assert_contains(
            &rig.failure("n3").await,
            &[&refusal, "delete n3/etcd-cluster"],
        );

        rig.settings = before.clone();
    }

    rig.start(&["n3"]).await;
}

/// Checks that the nodes have logged only the `expected_error`, and that none has tried to
/// coordinate while it stopped.
fn check_graceful_stops(testbed: &Testbed, expected_error: Option<&str>) {
    let log = NODES.map(|name| testbed.rig.log(name)).concat();
    let mut errors = log.lines().filter(|line| line.contains("ERROR")).peekable();
    assert_eq!(errors.peek().is_some(), expected_error.is_some(), "{log}");
    assert!(
        errors.all(|line| expected_error.is_some_and(|expected| line.contains(expected))),
        "{log}"
    );
    assert!(!log.contains("failed to start"), "{log}");
}

#[tokio::test]
async fn release_with_new_components_and_timeouts_is_rolled_out_and_back_one_node_at_a_time() {
    let mut testbed = start(Backend::Raft).await;
    let first_release = program("test_node");
    let first_settings = testbed.rig.settings.clone();
    let mut visits = 0;

    // The second rollout finds the journal of the new log, which the other nodes do not run.
    for upgraded in [3, 1] {
        testbed.rig.program = program("test_node_2");
        testbed
            .rig
            .settings
            .extend(LONG_TIMEOUTS.map(|(key, value)| (key, value.to_owned())));

        for (node, name) in NODES.into_iter().enumerate().take(upgraded) {
            testbed.restart(node, Signal::TERM, Duration::ZERO).await;
            visits += 1;
            let url = format!("http://{}/visits/home", testbed.rig.nodes[name].http);
            let response = send(testbed.rig.client.post(&url)).await;
            assert_eq!(response, (200, visits.to_string()));
        }

        if upgraded == 3 {
            let rig = &testbed.rig;
            eventually("the new log runs", async || {
                rig.get("n1", "/prices").await.0 == 200
            })
            .await;

            let runs = async || {
                NODES
                    .iter()
                    .any(|node| rig.log(node).contains("the janitor runs"))
            };
            eventually("the new singleton runs", runs).await;
        }

        testbed.rig.program = first_release.clone();
        testbed.rig.settings = first_settings.clone();

        // The first release lacks the type that has stored the visits.
        testbed
            .rig
            .settings
            .insert("health.allow_stranded", "true".to_owned());
        for node in 0..upgraded {
            testbed.restart(node, Signal::TERM, Duration::ZERO).await;
        }
    }

    testbed.finish_traffic().await;

    // A forced rollback reports the data of the newer release.
    check_graceful_stops(&testbed, Some("1 entity of \"pages\""));
}

#[tokio::test]
#[ignore = "requires etcd and PostgreSQL"]
async fn nodes_on_postgres_survive_rolling_changes_kills_and_a_long_round_trip_slow() {
    for backend in [Backend::RaftAndPostgres, Backend::EtcdAndPostgres] {
        let mut testbed = start(backend).await;
        let leader = testbed.concentrate_leaders().await;
        testbed.restart(leader, Signal::TERM, Duration::ZERO).await;

        let handed_over = ["stepped down as Raft leader", "leaving the leadership"];
        let handed_over = handed_over[usize::from(backend == Backend::EtcdAndPostgres)];
        assert_contains(&testbed.rig.log(NODES[leader]), &[handed_over]);

        testbed.raise_and_lower_timeouts().await;
        check_graceful_stops(&testbed, None);
        let leader = testbed.leader_of("greenroom.shards").await;
        testbed.restart(leader, Signal::KILL, Duration::ZERO).await;
        testbed.set_round_trip_time(Duration::from_millis(100));
        testbed.wait_until_settled().await;
        testbed.finish_traffic().await;
    }
}

#[tokio::test]
async fn nodes_survive_a_wrong_clock_and_a_lack_of_file_descriptors() {
    let testbed = Testbed::start(Backend::Raft, |_| {}).await;
    let rig = &testbed.rig;
    let http = testbed.rig.nodes["n1"].http;
    for counter in 0..12 {
        let url = format!("http://{http}/counters/t{counter}/timer?seconds=3600");
        eventually("the timer is set", async || {
            send(rig.client.put(&url)).await.0 == 200
        })
        .await;
    }

    testbed.inject(1, GrayFailure::ClockAhead).await;
    let is_reported = async || rig.log("n2").contains("wall clock differs");
    eventually("the clock is reported", is_reported).await;

    let mut idle = Vec::new();
    for name in NODES {
        let current = Some(128);
        let maximum = Some(128);
        prlimit(
            Some(rig.process(name).pid()),
            Resource::Nofile,
            Rlimit { current, maximum },
        )
        .unwrap();

        for _ in 0..150 {
            idle.push(TcpStream::connect(rig.nodes[name].http).await.unwrap());
        }
    }

    let is_reported = async || {
        NODES
            .iter()
            .all(|node| rig.log(node).contains("no free file descriptor"))
    };
    eventually("the lack of descriptors is reported", is_reported).await;

    // This fills a segment of the journal, through a connection that is open already.
    let url = format!("http://{http}/kv/large");
    for _ in 0..20 {
        let put = async || send(rig.client.put(&url).body(vec![0; 900 << 10])).await.0 == 200;
        eventually("the value is stored", put).await;
    }

    drop(idle);
    testbed.wait_until_settled().await;

    for counter in 0..12 {
        assert_eq!(rig.increment("n3", &format!("t{counter}"), "a").await, 1);
    }
}

#[tokio::test]
async fn idle_connections_do_not_hold_up_the_admin_api() {
    let mut rig = Rig::new(1, 1);
    rig.start(&["n1"]).await;

    // With the second limit, the descriptors run out before the node has its 64 connections.
    let used = std::fs::read_dir(format!(
        "/proc/{}/fd",
        rig.process("n1").pid().as_raw_nonzero()
    ));
    let used = used.unwrap().count() as u64;
    for limit in [used + 500, used + 20] {
        let current = Some(limit);
        let maximum = Some(limit);
        let limit = Rlimit { current, maximum };
        prlimit(Some(rig.process("n1").pid()), Resource::Nofile, limit).unwrap();

        let mut idle = Vec::new();
        for _ in 0..200 {
            idle.push(TcpStream::connect(rig.nodes["n1"].admin).await.unwrap());
        }

        rig.cli("n1").ok("status").await;

        // Otherwise, the request would have waited until all of them had timed out.
        let mut buffer = [0];
        let newest = timeout(Duration::from_millis(50), idle[199].read(&mut buffer)).await;
        assert!(newest.is_err(), "{newest:?}");
        assert_eq!(idle[0].read(&mut buffer).await.unwrap(), 0);
    }
}

/// Restarts n3 with TLS, expects its refusal with `remedy`, and starts it again as it was.
async fn check_tls_is_refused(testbed: &mut Testbed, remedy: &str) {
    let before = testbed.rig.settings.clone();
    let rig = &mut testbed.rig;
    let directory = rig.dir.path().join("certs").display().to_string();
    Cli::default()
        .ok(&format!("certs n3 --dir {directory}"))
        .await;

    let files = [
        ("tls.certificate", "n3.pem"),
        ("tls.key", "n3.key"),
        ("tls.ca", "ca.pem"),
    ];
    rig.settings
        .extend(files.map(|(key, file)| (key, format!("{directory}/{file}"))));
    assert!(rig.stop("n3", Signal::TERM).await);

    rig.spawn("n3");
    assert_contains(&rig.failure("n3").await, &["`tls`: is on, but off", remedy]);

    rig.settings = before;
    rig.start(&["n3"]).await;
}

#[tokio::test]
async fn settings_that_need_a_full_stop_are_refused_with_the_remedy() {
    let mut testbed = Testbed::start(Backend::Raft, |_| {}).await;
    check_tls_is_refused(&mut testbed, "delete n3/shared-settings").await;

    let rig = &mut testbed.rig;
    assert!(rig.stop("n3", Signal::TERM).await);

    rig.settings
        .insert("etcd.endpoints", "http://127.0.0.1:1".to_owned());
    let voters = rig.settings.remove("cluster.voters").unwrap();
    rig.spawn("n3");
    assert_contains(&rig.failure("n3").await, &["has logs of the embedded Raft"]);

    std::fs::remove_dir_all(rig.data_dir("n3")).unwrap();
    rig.settings.remove("etcd.endpoints");
    rig.settings.extend([
        ("cluster.voters", voters),
        ("sharding.shard_count", "8".to_owned()),
    ]);
    rig.spawn("n3");
    assert_contains(&rig.failure("n3").await, &["the cluster has 16 shards"]);
}
