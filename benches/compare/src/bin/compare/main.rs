//! Benchmarks greenroom against other libraries on identical workloads.
//!
//! `benches/README.md` describes the method.

mod allocations;
mod cli;
mod format;
mod harness;
mod host_info;
mod json_lines;
mod measurement;
mod policy;
mod program;
mod round;
mod runner;
mod scenario;
mod series;
mod systems;
mod table;
mod tally;

use std::process::ExitCode;

use clap::Parser as _;
use greenroom_benches::clock;

use crate::cli::Cli;
use crate::measurement::BoxError;

fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compare: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(cli: &Cli) -> Result<(), BoxError> {
    #[cfg(any(feature = "nodes", feature = "log-nodes"))]
    if let Some(system) = &cli.serve {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(systems::WORKER_THREADS)
            .enable_all()
            .build()?;
        return runtime.block_on(systems::serve(system));
    }

    if let Some(system) = cli.one_round {
        let scenario = cli
            .scenarios
            .first()
            .ok_or("--one-round requires a scenario")?;
        return round::run(*scenario, system, cli.messages, cli.count_allocations);
    }

    let machine = host_info::description();
    let series = runner::run(&cli.scenarios(), &cli.systems(), cli.rounds, cli.messages)?;

    if cli.messages.is_some() {
        println!("all rounds passed verification; --messages prints no measurements");
        return Ok(());
    }

    if cli.json {
        print!("{}", json_lines::render(&series));
    } else {
        print!("{}", table::render(&series, &machine, cli.rounds));
    }

    Ok(())
}
