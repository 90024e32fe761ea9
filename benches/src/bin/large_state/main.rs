//! Measures a replicated key-value store with a large state: peak memory, elections, and the
//! latency of writes during snapshots. Needs Linux, and free disk space of 25 times the state.

mod process;
mod replica;

use std::fs;

use clap::Parser;
use greenroom::remote::TestCa;
use greenroom_benches::{BoxError, clock};

use crate::process::ReplicaProcess;
use crate::replica::{NAMES, Report, Request, VALUE_SIZE, Writes};

/// Fills three processes with values of 256 KiB and overwrites them at random. Meanwhile, one
/// follower rejoins with an empty disk, and the other one restarts.
#[derive(Parser)]
struct Args {
    /// The size of the state, in MiB.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u64).range(1..=16_384))]
    mib: u64,
    /// The number of clients. Each sends its next write as soon as it has a response.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=128))]
    clients: u64,
    /// Runs one replica, which reads its requests from standard input.
    #[arg(long, hide = true)]
    serve: bool,
}

fn main() -> Result<(), BoxError> {
    let args = Args::parse();
    if args.serve {
        return replica::serve();
    }
    let (directory, ca) = (tempfile::tempdir()?, TestCa::new()?);
    let spawn = |name, address: &str| ReplicaProcess::spawn(name, address, &ca, directory.path());
    let nodes = NAMES.iter().map(|name| spawn(name, "127.0.0.1:0"));
    let mut nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    let addresses: Vec<_> = nodes.iter().map(|node| node.address.clone()).collect();
    for node in &mut nodes {
        node.send(&addresses)?;
    }
    let leader = (0..NAMES.len()).cycle().find_map(|index| {
        let report = nodes[index].call::<Report>(&Request::Report);
        report.map(|it| it.is_leader.then_some(index)).transpose()
    });
    let leader = leader.ok_or("there are no nodes")??;
    let keys = (args.mib << 20) / VALUE_SIZE as u64;
    let write = |node: &mut ReplicaProcess, count, is_random| {
        let clients = args.clients;
        node.call::<Writes>(&Request::Write {
            keys,
            count,
            clients,
            is_random,
        })
    };
    println!(
        "{} MiB, {} clients, leader {}",
        args.mib, args.clients, NAMES[leader]
    );
    print_nodes(&mut nodes, args.mib)?;
    for (phase, count, is_random) in [("fill", keys, false), ("overwrite", 2 * keys, true)] {
        print_writes(phase, write(&mut nodes[leader], count, is_random)?);
        print_nodes(&mut nodes, args.mib)?;
    }
    for (phase, offset, is_wiped) in [("empty follower", 1, true), ("restart", 2, false)] {
        let index = (leader + offset) % NAMES.len();
        drop(nodes.remove(index));
        if is_wiped {
            fs::remove_dir_all(directory.path().join(NAMES[index]))?;
        }
        nodes.insert(index, spawn(NAMES[index], &addresses[index])?);
        nodes[index].send(&addresses)?;
        // The clients saturate the leader, so the follower may not gain on it until they stop.
        print_writes(phase, write(&mut nodes[leader], keys, true)?);
        await_catch_up(&mut nodes, leader, index)?;
        print_nodes(&mut nodes, args.mib)?;
    }
    print_writes("overwrite", write(&mut nodes[leader], keys, true)?);
    print_nodes(&mut nodes, args.mib)
}

/// Waits until `follower` has caught up after the last write, and prints how far behind it was.
fn await_catch_up(
    nodes: &mut [ReplicaProcess],
    leader: usize,
    follower: usize,
) -> Result<(), BoxError> {
    let (name, stopped) = (NAMES[follower], clock::now());
    let end = nodes[leader].call::<Report>(&Request::Report)?.last_index;
    let mut has_log = false;
    loop {
        let report = nodes[follower].call::<Report>(&Request::Report)?;
        let seconds = stopped.elapsed().as_secs_f64();
        if !has_log && report.last_index > 0 {
            has_log = true;
            let mib = (end.saturating_sub(report.last_index) * VALUE_SIZE as u64) >> 20;
            println!(
                "  {name} had a snapshot and lacked {mib} MiB of entries {seconds:.1} s after the \
                 last write"
            );
        }
        if report.is_ready {
            println!("  {name} had caught up {seconds:.1} s after the last write");
            return Ok(());
        }
    }
}

fn print_writes(phase: &str, writes: Writes) {
    let count = writes.during_snapshots.len() + writes.otherwise.len();
    let rate = (count * VALUE_SIZE) as f64 / f64::from(1 << 20) / writes.seconds;
    let (seconds, failed) = (writes.seconds, writes.failed);
    println!("{phase}: {seconds:.1} s, {rate:.0} MiB/s, {failed} failed writes");
    for (name, mut millis) in [
        ("during the leader's snapshots", writes.during_snapshots),
        ("otherwise", writes.otherwise),
    ] {
        millis.sort_by(f64::total_cmp);
        if let Some(max) = millis.last() {
            let [p50, p99] = [50, 99].map(|percent| millis[millis.len() * percent / 100]);
            let count = millis.len();
            println!("  {count} writes {name}: p50 {p50:.1} ms, p99 {p99:.1} ms, max {max:.1} ms");
        }
    }
}

fn print_nodes(nodes: &mut [ReplicaProcess], mib: u64) -> Result<(), BoxError> {
    for (name, node) in NAMES.iter().zip(nodes) {
        let Report {
            term,
            snapshots,
            restores,
            restore_millis,
            peak_rss,
            ..
        } = node.call(&Request::Report)?;
        let peak = peak_rss >> 20;
        let ratio = peak as f64 / mib as f64;
        println!(
            "  {name}: term {term}, {snapshots} snapshots written, {restores} restored in \
             {restore_millis} ms, peak RSS {peak} MiB ({ratio:.2} times the state)"
        );
    }
    Ok(())
}
