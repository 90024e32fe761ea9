//! Nodes on a PostgreSQL primary with a synchronous standby.

use std::env;
use std::hash::{DefaultHasher, Hasher};
use std::mem::swap;
use std::time::Duration;

use greenroom_harness::load::{Load, rig};
use greenroom_harness::{Rig, assert_contains};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

const CANCEL: &str =
    "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

const TERMINATE: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE datname = 'postgres' AND pid <> pg_backend_pid()";

fn primary_and_standby() -> (Server, Server) {
    // The standby must be able to catch up after it was stopped.
    let primary = Server::start_with_options("-c fsync=off -c wal_keep_size=64MB");
    let primary = primary.expect("PostgreSQL is installed");
    let standby = primary.start_standby();
    (primary, standby)
}

async fn start_under_load(url: String) -> (Rig, Load) {
    let mut rig = rig(1, 1);
    rig.settings.insert("postgres.url", url);
    rig.start(&["n1"]).await;

    let mut load = Load::start(&rig);
    load.make_progress().await;
    (rig, load)
}

/// Waits until a reason why `n1` is not ready has `text`, and returns that reason.
async fn wait_for_reason(rig: &Rig, text: &str) -> String {
    let mut found = None;
    let has_text = async || {
        let status = rig.cli("n1").json("status").await;
        let reasons = status["not_ready"].as_array().into_iter().flatten();
        let mut reasons = reasons.filter_map(|reason| reason.as_str());
        found = reasons
            .find(|reason| reason.contains(text))
            .map(str::to_owned);
        found.is_some()
    };
    eventually(&format!("a reason has {text:?}"), has_text).await;

    found.expect("the reason was found")
}

async fn wait_until_ready(rig: &Rig) {
    eventually("n1 is ready", async || {
        rig.get("n1", "/readyz").await.0 == 200
    })
    .await;
}

async fn check_recovered(rig: &Rig, mut load: Load) {
    load.make_progress().await;
    wait_until_ready(rig).await;
    load.finish(rig, "n1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn failover_loses_no_commit_whose_wait_was_cancelled() {
    let (primary, standby) = primary_and_standby();
    let (rig, load) = start_under_load(Server::primary_of(&[&primary, &standby])).await;
    standby.kill();

    for _ in 0..4 {
        sleep(Duration::from_millis(300)).await;
        primary.psql(CANCEL);
    }

    primary.kill();
    standby.start_process();
    standby.promote();
    check_recovered(&rig, load).await;
    assert_contains(&rig.log("n1"), &["synchronous standby was cancelled"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn node_follows_a_failover_from_a_silent_primary_in_either_order() {
    for is_primary_first in [true, false] {
        let (primary, standby) = primary_and_standby();
        let mut servers = [&standby, &primary];
        servers.rotate_left(is_primary_first.into());

        // No attempt at the silent host ends by itself during the test.
        let url = Server::primary_of(&servers) + " connect_timeout=600";
        let (rig, load) = start_under_load(url).await;
        let _paused = primary.pause();
        wait_for_reason(&rig, "it does not respond").await;
        standby.promote();
        check_recovered(&rig, load).await;

        // The writes in flight were ended by the change of the host, and not by their timeout.
        assert!(!rig.log("n1").contains("no response within"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn node_is_not_ready_while_writes_wait_or_fail() {
    let (primary, standby) = primary_and_standby();
    let (rig, mut load) = start_under_load(primary.connection_string()).await;
    standby.kill();

    let reason = wait_for_reason(&rig, "commits wait for a synchronous standby").await;
    assert_contains(&reason, &["none is connected"]);

    let statistic = async |kind: &str, name: &str| {
        let info = rig.get("n1", "/cluster").await.1;
        let info: serde_json::Value = serde_json::from_str(&info).unwrap();
        let components = info["statistics"][kind].as_object().unwrap().values();
        let mut samples = components.flat_map(|component| component.as_array().unwrap());
        samples.find(|sample| sample["name"] == name).unwrap()["value"].as_u64()
    };
    assert_eq!(
        statistic("databases", "greenroom_postgres_up").await,
        Some(0)
    );

    let age = || statistic("entities", "greenroom_entity_unwritten_age_seconds");
    eventually("a write is old", async || age().await >= Some(3)).await;
    let commits = statistic("entities", "greenroom_entity_commits_total").await;
    assert_eq!(commits, Some(load.acknowledged().iter().sum()));

    standby.start_process();
    load.make_progress().await;
    wait_until_ready(&rig).await;

    // As with a full tablespace, writes fail at once and reads succeed.
    primary.psql(
        "SET lock_timeout = 0;
        CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN RAISE disk_full USING MESSAGE = 'No space left on device'; END $$;
        CREATE TRIGGER full_disk BEFORE INSERT ON greenroom_greenroom.greenroom_records
            EXECUTE FUNCTION full_disk()",
    );

    let reason = wait_for_reason(&rig, "No space left on device").await;
    assert_contains(
        &reason,
        &["a write of \"counters\" has not been acknowledged"],
    );

    primary.psql("SET lock_timeout = 0; DROP FUNCTION full_disk CASCADE");
    check_recovered(&rig, load).await;
}

/// Runs for `GREENROOM_SOAK_SECONDS` seconds, with the faults of `GREENROOM_SEED`. Defaults: 60, 0.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn random_faults_of_a_replicated_and_pooled_database_lose_and_repeat_nothing_slow() {
    let number = |name, default| env::var(name).map_or(default, |text| text.parse().unwrap());
    let end = Instant::now() + Duration::from_secs(number("GREENROOM_SOAK_SECONDS", 60));
    let seed = number("GREENROOM_SEED", 0);
    let mut hasher = DefaultHasher::new();
    let mut below = |limit: u64| {
        hasher.write_u64(seed);
        hasher.finish() % limit
    };

    let (mut primary, mut standby) = primary_and_standby();
    let mut pooler = primary.pgbouncer();
    let mut standby_pooler = standby.pgbouncer();
    let nodes = ["n1", "n2", "n3"];
    let mut rig = rig(3, 3);
    let url = Server::primary_of(&[&primary, &standby]) + " port=6432";
    rig.settings.insert("postgres.url", url);
    rig.start(&nodes).await;

    let mut load = Load::start(&rig);
    let mut faults = [0; 8];
    while Instant::now() < end {
        load.make_progress().await;
        let fault = below(8);
        let node = below(3);
        faults[fault as usize] += 1;

        if fault < 2 {
            standby.kill();
            for _ in 0..3 {
                sleep(Duration::from_millis(below(500))).await;
                primary.psql(CANCEL);
            }
        }

        match fault {
            0 => standby.start_process(),
            1..=3 => {
                let paused = (fault == 3).then(|| primary.pause());
                if paused.is_none() {
                    primary.kill();
                }

                if fault == 1 {
                    standby.start_process();
                }

                standby.promote();
                load.make_progress().await;

                if let Some(paused) = paused {
                    drop(paused);
                    primary.kill();
                }

                swap(&mut primary, &mut standby);
                swap(&mut pooler, &mut standby_pooler);
                standby.follow(&primary);
            }
            4 => primary.psql(TERMINATE),
            5 => {
                drop(pooler);
                sleep(Duration::from_millis(below(1_000))).await;
                pooler = primary.pgbouncer();
            }
            _ => {
                let signal = [Signal::KILL, Signal::TERM][fault as usize - 6];
                rig.stop(nodes[node as usize], signal).await;
                rig.start(&[nodes[node as usize]]).await;
            }
        }
    }

    let acknowledged: u64 = load.finish(&rig, "n1").await.iter().sum();
    for node in nodes {
        assert!(rig.stop(node, Signal::TERM).await, "{node} has failed");
    }

    eprintln!("{acknowledged} increments; faults of each kind: {faults:?}");
}
