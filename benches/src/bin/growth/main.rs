//! Counts the work of each collection at its usual size, and at ten times that.
//!
//! `benches/features.md` has the method and the results.

mod actors;
mod cluster;

use std::fs;
use std::num::NonZeroUsize;

use clap::Parser;
use futures::future::LocalBoxFuture;
use greenroom::System;
use greenroom_benches::{BoxError, clock};
use serde_json::json;

/// The part of a case that is counted.
type Work = LocalBoxFuture<'static, Result<(), BoxError>>;

type Prepared = Result<Work, BoxError>;

struct Case {
    name: &'static str,
    usual_size: u64,
    prepare: fn(System, u64) -> LocalBoxFuture<'static, Prepared>,
}

/// The work for one element of a collection.
#[derive(Clone, Copy)]
struct Cost {
    cpu_ns: f64,
    allocated_bytes: f64,
    written_bytes: f64,
}

/// Prints one line of JSON for each case.
#[derive(Parser)]
struct Args {
    /// Runs only the cases whose names contain one of these.
    cases: Vec<String>,
    /// The number of measurements of each size, which take turns.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// Divides all sizes, for a quick check.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=50))]
    divisor: u64,
}

fn main() -> Result<(), BoxError> {
    let args = Args::parse();
    let is_chosen = |case: &&Case| {
        args.cases.is_empty() || args.cases.iter().any(|part| case.name.contains(part))
    };

    for case in actors::CASES.iter().chain(cluster::CASES).filter(is_chosen) {
        let size = case.usual_size / args.divisor;
        let mut costs = [Vec::new(), Vec::new()];
        for _ in 0..args.rounds.get() {
            for (size, costs) in [size, 10 * size].into_iter().zip(&mut costs) {
                costs.push(measure(case, size)?);
            }
        }

        let [usual, large] = costs.map(|mut costs| {
            costs.sort_by(|one, other| one.cpu_ns.total_cmp(&other.cpu_ns));
            costs[costs.len() / 2]
        });
        // Fewer bytes are the runtime's own wake-ups.
        let writes = usual.written_bytes >= 100.0;
        let row = json!({
            "case": case.name,
            "size": size,
            "cpu_ns": usual.cpu_ns,
            "cpu_growth": large.cpu_ns / usual.cpu_ns,
            "allocated_growth": large.allocated_bytes / usual.allocated_bytes,
            "written_growth": writes.then(|| large.written_bytes / usual.written_bytes),
        });
        println!("{row}");
    }
    Ok(())
}

/// Runs `case` on one thread, because allocations are counted per thread.
fn measure(case: &Case, size: u64) -> Result<Cost, BoxError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let system = runtime.block_on(async { System::new("growth") });
    let work = runtime.block_on((case.prepare)(system.clone(), size))?;

    let cpu_before = clock::cpu_time()?;
    let written_before = written_bytes()?;
    let mut result = Ok(());
    let allocations = allocation_counter::measure(|| result = runtime.block_on(work));
    result?;

    let elements = size as f64;
    let cost = Cost {
        cpu_ns: (clock::cpu_time()? - cpu_before).as_nanos() as f64 / elements,
        allocated_bytes: allocations.bytes_total as f64 / elements,
        written_bytes: (written_bytes()? - written_before) as f64 / elements,
    };
    runtime.block_on(system.shutdown())?;
    Ok(cost)
}

fn written_bytes() -> Result<u64, BoxError> {
    let counters = fs::read_to_string("/proc/self/io")?;
    let bytes = counters
        .lines()
        .find_map(|line| line.strip_prefix("wchar: "));
    Ok(bytes.ok_or("/proc/self/io has no `wchar`")?.parse()?)
}
