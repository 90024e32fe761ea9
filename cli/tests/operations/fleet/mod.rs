//! Identical processes on PostgreSQL alone, each in a network namespace, behind PgBouncer.

mod clients;
mod hosts;

use std::env;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use greenroom_support::postgres::is_root;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use self::clients::{Clients, Mix};
use self::hosts::{Fleet, POOLER};

/// Twice the time after which the defaults have handled any crash.
const LONGEST_FAULT: Duration = Duration::from_secs(30);

/// The output of a test has the times that the guide reports. They are not asserted.
#[expect(clippy::print_stdout, reason = "it is the result of a measurement")]
fn report(what: &str, time: Duration) {
    println!("{what}: {:.1} s", time.as_secs_f64());
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Replace,
    Pause,
    CutFromNodes,
    CutFromOneNode,
    CutFromDatabase,
    Failover,
}

const FAULTS: [Fault; 7] = [
    Fault::Kill,
    Fault::Replace,
    Fault::Pause,
    Fault::CutFromNodes,
    Fault::CutFromOneNode,
    Fault::CutFromDatabase,
    Fault::Failover,
];

/// Injects `fault` into the node on `host`, and heals it after `duration`.
#[expect(clippy::print_stdout, reason = "it orders the logs of a failed test")]
async fn inject(fleet: &mut Fleet, fault: Fault, host: usize, duration: Duration) {
    println!("{fault:?} of host {host} for {duration:.1?}");
    let other = fleet.hosts().into_iter().find(|other| *other != host);
    let other = other.expect("there are several nodes");

    match fault {
        Fault::Kill => {
            fleet.kill(host);
            sleep(duration).await;
            fleet.add().await;
        }
        Fault::Replace => {
            fleet.add().await;
            fleet.stop(&[host]).await;
        }
        Fault::Pause => {
            fleet.signal(host, Signal::STOP);
            sleep(duration).await;
            fleet.signal(host, Signal::CONT);
        }
        Fault::CutFromNodes => fleet.cut(host, &fleet.hosts(), duration).await,
        Fault::CutFromOneNode => fleet.cut(host, &[other], duration).await,
        Fault::CutFromDatabase => fleet.cut(host, &[POOLER], duration).await,
        Fault::Failover => {
            fleet.fail_over().await;
        }
    }

    fleet.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "requires PostgreSQL, PgBouncer and root"]
async fn history_is_linearizable_across_a_kill_a_partition_and_a_failover_smoke() {
    // The gate also runs without root, and cannot leave a test out by itself.
    if !is_root() {
        eprintln!("NOT RUN: network namespaces require root");
        return;
    }

    let mut fleet = Fleet::start(3).await;
    let clients = Clients::start(&fleet, Mix::All);
    for fault in [Fault::Kill, Fault::CutFromDatabase, Fault::Failover] {
        let leader = fleet.leader();
        inject(&mut fleet, fault, leader, Duration::from_secs(6)).await;
    }

    clients.finish().await;
    fleet.wait_until_dead_rows_are_removed().await;
}

/// `GREENROOM_FLEET_MINUTES` changes its duration, and `GREENROOM_FIRST_SEED` its faults.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "requires PostgreSQL, PgBouncer and root, and takes 30 minutes"]
async fn history_is_linearizable_under_all_faults_in_network_namespaces_endurance() {
    let setting = |name, default| env::var(name).map_or(default, |text| text.parse().unwrap());
    let duration = Duration::from_mins(setting("GREENROOM_FLEET_MINUTES", 30));
    let seed: u64 = setting("GREENROOM_FIRST_SEED", 0);

    let mut fleet = Fleet::start(3).await;
    let clients = Clients::start(&fleet, Mix::All);
    let end = Instant::now() + duration;
    for number in (0..).take_while(|_| Instant::now() < end) {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let random = |what: &str| hasher.hash_one((seed, number, what));

        // In turn, so that each kind occurs. Half of them hit the leader.
        let fault = FAULTS[number % FAULTS.len()];
        let host = match random("host") as usize % 6 {
            index @ 0..3 => fleet.hosts()[index],
            _ => fleet.leader(),
        };
        let millis = random("duration") % LONGEST_FAULT.as_millis() as u64;

        inject(&mut fleet, fault, host, Duration::from_millis(millis)).await;
        clients.make_progress().await;
    }

    clients.finish().await;
    fleet.wait_until_dead_rows_are_removed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "requires PostgreSQL, PgBouncer and root"]
async fn scaling_and_replacement_in_network_namespaces_fail_no_request_slow() {
    let mut fleet = Fleet::start(1).await;

    let started = Instant::now();
    fleet.stop(&fleet.hosts()).await;
    report("a lone node has stopped", started.elapsed());
    let started = Instant::now();
    fleet.add().await;
    report("its successor is ready", started.elapsed());

    let clients = Clients::start(&fleet, Mix::All);
    for _ in 1..5 {
        fleet.spawn();
    }
    fleet.wait_until_ready().await;
    fleet.wait_until_all_have_shards().await;

    for old in fleet.hosts() {
        fleet.add().await;
        fleet.stop(&[old]).await;
    }
    clients.make_progress().await;

    // All at once, as Kubernetes does it, and including the leader.
    let leader = fleet.leader();
    let mut leaving = fleet.hosts();
    let survivor = leaving.iter().position(|host| *host != leader).unwrap();
    leaving.remove(survivor);
    fleet.stop(&leaving).await;
    clients.make_progress().await;

    assert_eq!(clients.finish().await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "requires PostgreSQL, PgBouncer and root"]
async fn kill_in_network_namespaces_restarts_no_other_entity_slow() {
    for (role, is_leader) in [("a follower", false), ("the leader", true)] {
        let mut fleet = Fleet::start(3).await;
        fleet.wait_until_all_have_shards().await;
        let clients = Clients::start(&fleet, Mix::SameCounters);
        clients.make_progress().await;

        let leader = fleet.leader();
        let mut hosts = fleet.hosts().into_iter();
        let victim = hosts.find(|host| (*host == leader) == is_leader).unwrap();
        let starts = fleet.entity_starts().await;

        let killed_at = Instant::now();
        fleet.kill(victim);
        clients.make_progress().await;
        report(
            &format!("all answer after a kill of {role}"),
            killed_at.elapsed(),
        );

        // The survivors have started the entities of the victim, and no others.
        assert_eq!(fleet.entity_starts().await, starts);
        clients.finish().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "requires PostgreSQL, PgBouncer and root"]
async fn database_stalls_in_network_namespaces_move_nothing_slow() {
    let mut fleet = Fleet::start(3).await;
    fleet.wait_until_all_have_shards().await;
    let clients = Clients::start(&fleet, Mix::SameCounters);
    clients.make_progress().await;

    let before = fleet.terms_and_epochs();
    for _ in 0..3 {
        let paused = fleet.primary().pause();
        sleep(Duration::from_secs(3)).await;
        drop(paused);

        // A node that had become impaired would give its work away within this time.
        sleep(Duration::from_secs(10)).await;
        assert_eq!(fleet.terms_and_epochs(), before);
    }

    report("ready after a failover", fleet.fail_over().await);
    clients.make_progress().await;
    clients.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "requires PostgreSQL, PgBouncer and root"]
#[expect(clippy::print_stdout, reason = "it is the result of a measurement")]
async fn idle_node_in_network_namespaces_costs_the_database_little_slow() {
    let fleet = Fleet::start(3).await;
    let clients = Clients::start(&fleet, Mix::All);
    clients.make_progress().await;
    clients.finish().await;

    // The pools close what the load has opened.
    sleep(Duration::from_secs(15)).await;

    let started = Instant::now();
    let before = fleet.statement_count();
    sleep(Duration::from_secs(10)).await;
    let statements = (fleet.statement_count() - before) as f64;
    let rate = statements / started.elapsed().as_secs_f64() / 3.0;

    let connections = fleet
        .hosts()
        .into_iter()
        .map(|host| fleet.connections(host));
    let connections = connections.max().unwrap();
    println!("an idle node: {rate:.1} statements per second, {connections} connections");
    assert!((1.0..=10.0).contains(&rate), "{rate} statements per second");
    assert!((1..=6).contains(&connections), "{connections} connections");
}
