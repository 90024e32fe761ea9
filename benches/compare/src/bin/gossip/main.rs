//! Compares greenroom's gossip membership protocol with `foca` in the simulator.
//!
//! `docs/gossip.md` has the method and results.

mod chart;
mod cluster;
mod false_positives;
mod host;
mod jobs;
mod link;
mod plan;
mod published;
mod report;
mod scaling;
mod systems;

use std::env;
use std::fs;
use std::process::ExitCode;

use greenroom_benches::BoxError;

use crate::plan::{Plan, Results};

/// The directory that contains `gossip.md` and its charts.
const DOCS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");

const HELP: &str = "\
Measures greenroom's and foca's gossip in the simulator and writes the results to docs/gossip.md.
Takes about 15 minutes on two cores and needs 8 GB of memory.

  --quick   run a reduced set in under a minute and print the tables instead";

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let result = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => write(&Plan::full().measure()),
        ["--quick"] => {
            print(&Plan::quick().measure());
            Ok(())
        }
        _ => {
            println!("{HELP}");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("gossip: {error}");
            ExitCode::FAILURE
        }
    }
}

fn charts(results: &Results) -> [(&'static str, String); 2] {
    [
        (
            "gossip-dissemination.svg",
            chart::dissemination(&results.scaling),
        ),
        (
            "gossip-false-positives.svg",
            chart::false_positives(&results.false_positives),
        ),
    ]
}

fn print(results: &Results) {
    for (name, table) in report::tables(results) {
        println!("{name}\n\n{table}");
    }
    for (name, chart) in charts(results) {
        println!("{name}: {} bytes", chart.len());
    }
}

fn write(results: &Results) -> Result<(), BoxError> {
    let path = format!("{DOCS_DIR}/gossip.md");
    let page = fs::read_to_string(&path)?;
    fs::write(path, report::insert_tables(&page, results)?)?;
    for (name, chart) in charts(results) {
        fs::write(format!("{DOCS_DIR}/{name}"), chart)?;
    }
    Ok(())
}
