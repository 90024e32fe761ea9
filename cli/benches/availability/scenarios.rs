//! The faults, the soak test and the report.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use greenroom_harness::Rig;
use greenroom_harness::process::Resources;
use greenroom_harness::testbed::{Backend, GrayFailure, LONG_TIMEOUTS, NODES, Request, Testbed};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

const BACKENDS: [(&str, Backend); 4] = [
    ("Raft", Backend::Raft),
    ("Raft, PostgreSQL", Backend::RaftAndPostgres),
    ("etcd, PostgreSQL", Backend::EtcdAndPostgres),
    ("PostgreSQL alone", Backend::Postgres),
];

const FAULTS: [(&str, Fault); 13] = [
    ("None", Fault::None),
    ("SIGTERM to the leader", Fault::Signal(Signal::TERM, LEADER)),
    ("Rolling restart", Fault::RollingRestart),
    ("Rolling change of the timeouts", Fault::RollingChange),
    (
        "`kill -9` of the leader",
        Fault::Signal(Signal::KILL, LEADER),
    ),
    (
        "`kill -9` of a follower",
        Fault::Signal(Signal::KILL, FOLLOWER),
    ),
    (
        "Leader's sync takes 300 ms",
        Fault::Gray(GrayFailure::SlowDisk(300), LEADER),
    ),
    (
        "Leader's sync takes 1 s",
        Fault::Gray(GrayFailure::SlowDisk(1_000), LEADER),
    ),
    (
        "Follower loses its store",
        Fault::Gray(GrayFailure::LostStore, FOLLOWER),
    ),
    (
        "Leader is isolated",
        Fault::Gray(GrayFailure::Isolated, LEADER),
    ),
    (
        "Follower is isolated",
        Fault::Gray(GrayFailure::Isolated, FOLLOWER),
    ),
    ("Round trip of 200 ms", Fault::RoundTrip(200)),
    ("Round trip of 400 ms, long timeouts", Fault::RoundTrip(400)),
];

/// The distance of a node from the leader.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;

/// A request that takes longer shows that the cluster has not recovered.
const MAX_PAUSE: Duration = Duration::from_millis(300);

/// The time before a fault, the time until it should be handled, and the time for which it lasts.
const WARM_UP: Duration = Duration::from_secs(2);
const SETTLE_TIME: Duration = Duration::from_secs(5);
const FAULT_DURATION: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
enum Fault {
    None,
    Signal(Signal, usize),
    RollingRestart,
    RollingChange,
    Gray(GrayFailure, usize),
    /// The milliseconds between any two nodes.
    RoundTrip(u64),
}

/// Measures the availability of three nodes under faults.
#[derive(Parser)]
struct Args {
    /// Runs only the rows whose fault or backend contains all of these texts
    filters: Vec<String>,
    /// Requests per second
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Instead of the table, injects random faults for this many seconds into each backend
    #[arg(long)]
    soak: Option<u64>,
    /// The seed of those faults
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Another build of `test_node`, such as that of an earlier commit
    #[arg(long)]
    node: Option<PathBuf>,
    /// Passed by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

impl Args {
    fn selects(&self, row: &str) -> bool {
        self.filters.iter().all(|filter| row.contains(filter))
    }

    fn configure(&self, rig: &mut Rig) {
        rig.settings.remove("sharding.shard_count");
        if let Some(node) = &self.node {
            rig.program = std::path::absolute(node).expect("a valid path");
        }
    }
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run() {
    let args = Args::parse();
    if let Some(seconds) = args.soak {
        for (name, backend) in BACKENDS
            .into_iter()
            .filter(|backend| args.selects(&format!("| {} |", backend.0)))
        {
            soak(&args, name, backend, Duration::from_secs(seconds)).await;
        }
        return;
    }

    println!(
        "| Fault | Backend | Failed | Slowest | Recovered after | p50 before | p50 from 5 s |"
    );
    println!("| --- | --- | --- | --- | --- | --- | --- |");

    for ((name, fault), (store, backend)) in
        FAULTS.iter().flat_map(|fault| BACKENDS.map(|b| (fault, b)))
    {
        let has_disks = matches!(backend, Backend::Raft | Backend::RaftAndPostgres);
        let needs_disks = matches!(fault, Fault::Gray(GrayFailure::SlowDisk(_), _));
        let row = format!("| {name} | {store} |");
        if args.selects(&row) && (has_disks || !needs_disks) {
            println!("{row} {} |", measure(&args, *fault, backend).await);
        }
    }
}

async fn measure(args: &Args, fault: Fault, backend: Backend) -> String {
    let configure = |rig: &mut Rig| {
        args.configure(rig);
        if matches!(fault, Fault::RoundTrip(201..)) && backend != Backend::Postgres {
            rig.settings
                .extend(LONG_TIMEOUTS.map(|(key, value)| (key, value.to_owned())));
        }
    };

    // Its leases are several times as long.
    let patience = if backend == Backend::Postgres { 4 } else { 1 };

    let mut testbed = Testbed::start(backend, configure).await;
    let leader = testbed.concentrate_leaders().await;
    testbed.start_traffic(args.rate);
    sleep(WARM_UP).await;

    let start = Instant::now();
    let mut faulty = None;
    match fault {
        Fault::None => {}
        Fault::Signal(signal, node) => {
            testbed
                .restart((leader + node) % 3, signal, SETTLE_TIME * patience)
                .await
        }
        Fault::RollingRestart => testbed.rolling_restart().await,
        Fault::RollingChange => testbed.raise_and_lower_timeouts().await,
        Fault::Gray(failure, node) => {
            testbed
                .inject(*faulty.insert((leader + node) % 3), failure)
                .await
        }
        Fault::RoundTrip(millis) => testbed.set_round_trip_time(Duration::from_millis(millis)),
    }

    let remaining = (FAULT_DURATION * patience).saturating_sub(start.elapsed());
    sleep(remaining.max(WARM_UP)).await;
    let end = Instant::now();

    // The requests in flight must end as they would if the fault went on.
    if faulty.is_some() || matches!(fault, Fault::RoundTrip(_)) {
        sleep(SETTLE_TIME).await;
    }

    testbed.heal();
    testbed.set_round_trip_time(Duration::ZERO);
    let mut requests = testbed.finish_traffic().await;
    requests.retain(|request| Some(request.node) != faulty && request.start < end);

    report(&requests, start, end)
}

/// Returns the columns for a fault from `start` to `end`.
fn report(requests: &[Request], start: Instant, end: Instant) -> String {
    let during = || {
        requests
            .iter()
            .filter(|request| request.start + request.latency >= start)
    };
    let failed = during().filter(|request| request.result.is_err()).count();
    let slowest = during()
        .map(|request| request.latency)
        .max()
        .unwrap_or_default();

    let affected =
        during().filter(|request| request.result.is_err() || request.latency > MAX_PAUSE);
    let recovered = match affected
        .map(|request| (request.start + request.latency, request.start))
        .max()
    {
        None => "no pause".to_owned(),
        Some((_, last)) if last + WARM_UP > end => "-".to_owned(),
        Some((at, _)) => format!("{:.1} s", (at - start).as_secs_f64()),
    };

    let median = |is_selected: &dyn Fn(&Request) -> bool| {
        let selected = requests.iter().filter(|request| is_selected(request));
        let mut latencies: Vec<_> = selected.map(|request| request.latency).collect();
        latencies.sort_unstable();
        let median = latencies.get(latencies.len() / 2).copied();
        format!("{:.1} ms", median.unwrap_or_default().as_secs_f64() * 1e3)
    };

    format!(
        "{failed} of {} | {} ms | {recovered} | {} | {}",
        during().count(),
        slowest.as_millis(),
        median(&|request| request.start < start),
        median(&|request| request.start >= start + SETTLE_TIME),
    )
}

/// Injects one random fault after the other. The last node never restarts, so that it shows leaks.
async fn soak(args: &Args, name: &str, backend: Backend, duration: Duration) {
    let configure = |rig: &mut Rig| {
        args.configure(rig);
        // Each fault is a relapse, so a node would soon wait minutes for its shards.
        rig.settings
            .insert("health.recovery_duration", "100ms".to_owned());
    };
    let mut testbed = Testbed::start(backend, configure).await;
    testbed.start_traffic(args.rate);

    let start = Instant::now();
    let mut faults = 0_u64;
    let mut reports = 0;
    while start.elapsed() < duration {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let random = |what: &str, below: u64| hasher.hash_one((args.seed, faults, what)) % below;
        let node = random("node", 3) as usize;
        let time = Duration::from_millis(random("time", 8_000));

        let gray = [
            GrayFailure::SlowDisk(random("delay", 1_000) as usize),
            GrayFailure::LostStore,
            GrayFailure::Isolated,
            GrayFailure::ClockAhead,
        ];

        match random("kind", 7) as usize {
            4 => testbed.restart(node % 2, Signal::TERM, time).await,
            5 => testbed.restart(node % 2, Signal::KILL, time).await,
            kind => {
                match gray.get(kind) {
                    Some(failure) => testbed.inject(node, *failure).await,
                    None => {
                        testbed.set_round_trip_time(Duration::from_millis(random("delay", 400)))
                    }
                }

                sleep(time).await;
                testbed.heal();
                testbed.set_round_trip_time(Duration::ZERO);
            }
        }

        testbed.wait_until_settled().await;
        faults += 1;

        if start.elapsed() >= duration / 10 * (reports + 1) {
            reports += 1;
            let seconds = start.elapsed().as_secs();
            let usage = usage(&testbed.rig);
            println!("{name}: {seconds} s, {faults} faults, {usage}");
        }
    }

    let requests = testbed.finish_traffic().await;
    for node in NODES {
        assert!(
            !testbed.rig.log(node).contains("panicked"),
            "{node} panicked"
        );
    }

    let failed = requests
        .iter()
        .filter(|request| request.result.is_err())
        .count();
    let count = requests.len();
    println!("{name}: {count} requests, {failed} failed at first, and each had its effect once");
}

fn usage(rig: &Rig) -> String {
    let resources = rig.process(NODES[2]).resources().expect("the node runs");
    let Resources {
        rss_kib,
        descriptors,
    } = resources;
    format!("RSS {rss_kib} kB, {descriptors} descriptors")
}
