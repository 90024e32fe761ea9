//! Measures membership by gossip in the simulator: greenroom's, and that of `foca` beside it.
//!
//! `docs/gossip.md` has the result, and says what was measured.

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

/// Where the page is, and the charts that it shows.
const DOCS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");

const HELP: &str = "\
Measures greenroom's gossip in the simulator, and foca's beside it, and writes what it finds into
docs/gossip.md. It takes some ten minutes on two cores, and 8 GB of memory.

  --quick   measures less, for under a minute, and prints the tables instead";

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
        ("gossip-news.svg", chart::dissemination(&results.scaling)),
        (
            "gossip-mistakes.svg",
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
