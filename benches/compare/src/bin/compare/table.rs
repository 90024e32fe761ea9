//! Renders the results as Markdown tables, aligned so that they are also readable in a terminal.

use std::fmt::Write as _;

use crate::format;
use crate::scenario::{Metric, Scenario};
use crate::series::{self, Series};
use crate::systems::{SystemKind, WORKER_THREADS};

/// Renders one table per scenario, followed by each system's setup.
pub(crate) fn render(series: &[Series], machine: &str, rounds: u32) -> String {
    let mut text = format!(
        "{machine}. {WORKER_THREADS} worker threads; medians of {rounds} rounds, each in its own \
         process.\n",
    );

    for scenario in series::scenarios(series) {
        text.push_str(&section(scenario, &series::ranking(series, scenario)));
    }

    text.push_str(&savina_summary(series));
    text.push_str(LEGEND);
    text.push_str(&setups(series));
    text
}

const LEGEND: &str = "
Ratios compare medians, and higher is better. `vs best` is a system's speed (in `memory`: density)
relative to the best competitor of that kind. `speedup` is greenroom's advantage over that system.

";

/// Returns the geometric mean of greenroom's speedups in the Savina programs, each over the faster
/// of ractor and kameo in that program.
fn savina_summary(series: &[Series]) -> String {
    let speedup = |scenario| {
        let ranked = series::ranking(series, scenario);
        let is_peer = |series: &&&Series| ["ractor", "kameo"].contains(&series.system.name);
        Some(ranked.iter().find(is_peer)?.median() / series::greenroom(&ranked)?.median())
    };
    let programs = series::scenarios(series).into_iter();

    let programs = programs.filter(|program| matches!(program, Scenario::Savina(_)));
    let speedups: Vec<_> = programs.filter_map(speedup).collect();
    let mean = speedups.iter().map(|speedup| speedup.ln()).sum::<f64>() / speedups.len() as f64;
    match speedups.len() {
        0 => String::new(),
        count => format!(
            "\nSpeedup over the better Rust peer, geometric mean of {count} programs: {}\n",
            format::ratio(mean.exp())
        ),
    }
}

fn section(scenario: Scenario, ranked: &[&Series]) -> String {
    let mut columns = columns(scenario, ranked);
    columns.retain(|column| column.cells.iter().any(|cell| !cell.is_empty()));

    let mut text = format!("\n### {scenario}: {}\n\n", scenario.title());
    let widths: Vec<usize> = columns.iter().map(Column::width).collect();
    let row = |text: &mut String, cells: Vec<&str>| {
        for (index, (cell, width)) in cells.iter().zip(&widths).enumerate() {
            let width = *width;
            let written = if index == 0 {
                write!(text, "| {cell:<width$} ")
            } else {
                write!(text, "| {cell:>width$} ")
            };
            written.expect("writing to a `String` cannot fail");
        }

        text.push_str("|\n");
    };

    row(
        &mut text,
        columns.iter().map(|column| column.header).collect(),
    );

    let rules: Vec<String> = widths
        .iter()
        .enumerate()
        .map(|(index, width)| match index {
            0 => "-".repeat(*width),
            _ => "-".repeat(width - 1) + ":",
        })
        .collect();
    row(&mut text, rules.iter().map(String::as_str).collect());

    for line in 0..ranked.len() {
        row(
            &mut text,
            columns
                .iter()
                .map(|column| column.cells[line].as_str())
                .collect(),
        );
    }

    text
}

/// A table column. Columns whose cells are all empty are omitted.
struct Column {
    header: &'static str,
    cells: Vec<String>,
}

impl Column {
    fn width(&self) -> usize {
        let cells = self.cells.iter().map(|cell| cell.chars().count());
        cells
            .chain([self.header.chars().count()])
            .max()
            .unwrap_or(0)
    }
}

fn columns(scenario: Scenario, ranked: &[&Series]) -> Vec<Column> {
    let metric = scenario.metric();
    let greenroom_median = series::greenroom(ranked).map(Series::median);
    let column = |header, cell: &dyn Fn(&Series) -> String| Column {
        header,
        cells: ranked.iter().map(|series| cell(series)).collect(),
    };

    let ratio_to_best = |header, kind| {
        let best = series::best_competitor(ranked, kind).map(Series::median);
        column(header, &|series| {
            best.map(|best| format::ratio(best / series.median()))
                .unwrap_or_default()
        })
    };

    vec![
        column("system", &|series| series.system.name.to_owned()),
        column("mailbox", &|series| match scenario {
            Scenario::Calls(..) => String::new(),
            _ => format::capacity((series.system.capacity)()),
        }),
        column(count_header(metric), &|series| {
            format::thousands(series.count())
        }),
        column("median", &|series| {
            format::with_unit(series.median(), metric)
        }),
        column("min", &|series| format::with_unit(series.min(), metric)),
        column("max", &|series| format::with_unit(series.max(), metric)),
        column("M/s", &|series| match metric {
            Metric::TimePerMessage | Metric::TimePerCall | Metric::TimePerCommand => {
                format::millions_per_second(series.median())
            }
            _ => String::new(),
        }),
        column("p50, p99, p99.9", &|series| {
            let percentiles = series.percentiles().into_iter().flatten();
            let percentiles = percentiles.map(|latency| format::with_unit(latency, metric));
            percentiles.collect::<Vec<_>>().join(", ")
        }),
        column("allocations", &|series| {
            let allocations = series.allocations;
            allocations.map(format::allocations).unwrap_or_default()
        }),
        ratio_to_best("vs best actor", SystemKind::Actors),
        ratio_to_best("vs best channel", SystemKind::Channel),
        ratio_to_best("vs best policy", SystemKind::Policies),
        ratio_to_best("vs best remote", SystemKind::Remote),
        ratio_to_best("vs best log", SystemKind::ReplicatedLog),
        column("speedup", &|series| match greenroom_median {
            Some(greenroom_median) if !series.is_greenroom() => {
                format::ratio(series.median() / greenroom_median)
            }
            _ => String::new(),
        }),
    ]
}

fn count_header(metric: Metric) -> &'static str {
    match metric {
        Metric::TimePerMessage | Metric::TailLatency => "messages",
        Metric::TimePerProgram => "runs",
        Metric::TimePerCall => "calls",
        Metric::TimePerCommand => "commands",
        Metric::TimePerElection => "elections",
        Metric::TimePerActor | Metric::BytesPerActor => "actors",
    }
}

fn setups(series: &[Series]) -> String {
    let mut listed = Vec::new();
    let mut text = String::new();
    for system in series.iter().map(|series| series.system) {
        if !listed.contains(&system.name) {
            listed.push(system.name);
            text.push_str(&format!("- {}: {}.\n", system.name, system.setup));
        }
    }

    text
}
