//! Six programs from the Savina suite, with the default sizes from its source code.
//!
//! Source: Shams Imam and Vivek Sarkar, "Savina: An Actor Benchmark Suite" (AGERE 2014). One
//! iteration runs a whole program: it creates a system, spawns the actors, does the work, verifies
//! the result and shuts the system down.

mod banking;
mod big;
mod chameneos;
mod fork_join_create;
mod ping_pong;
mod random;
mod thread_ring;

use std::time::Duration;

use criterion::{Criterion, Throughput};
use greenroom_benches::{BenchRuntime, BoxError};

/// Limit for detecting a hung program. Programs normally take seconds at most, but much longer in a
/// debug build on a busy host.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(300);

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    bench_program(
        &mut criterion,
        "ping_pong",
        ping_pong::PINGS,
        ping_pong::run,
    );
    bench_program(
        &mut criterion,
        "thread_ring",
        thread_ring::HOPS,
        thread_ring::run,
    );
    let actors = fork_join_create::ACTORS;
    bench_program(
        &mut criterion,
        "fork_join_create",
        actors,
        fork_join_create::run,
    );
    bench_program(&mut criterion, "big", big::ACTORS * big::PINGS, big::run);
    bench_program(
        &mut criterion,
        "chameneos",
        chameneos::MEETINGS,
        chameneos::run,
    );
    bench_program(&mut criterion, "banking", banking::TRANSFERS, banking::run);
    criterion.final_summary();
}

/// Benchmarks the program `run`, reporting a throughput of `elements` per iteration.
fn bench_program<F>(criterion: &mut Criterion, name: &str, elements: u64, run: fn() -> F)
where
    F: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let runtime = BenchRuntime::new();
    let mut group = criterion.benchmark_group("savina");
    group
        .sample_size(10)
        .throughput(Throughput::Elements(elements))
        .bench_function(name, |bencher| bencher.iter(|| runtime.run(run())));
    group.finish();
}
