//! Renders the results as an SVG bar chart for light and dark themes.

use greenroom_benches::svg::{document, text};

use crate::format;
use crate::scenario::{Metric, Scenario};
use crate::series::{self, Series};
use crate::systems::SystemKind;

const MARGIN: f64 = 16.0;
const BAR_LEFT: f64 = 130.0;
const BAR_RIGHT: f64 = 650.0;
const ROW_HEIGHT: f64 = 22.0;
const BAR_HEIGHT: f64 = 14.0;
const HEADER_HEIGHT: f64 = 44.0;
const FOOTER_LINE_HEIGHT: f64 = 16.0;

/// Renders one panel per scenario, with the best system first.
pub(crate) fn render(series: &[Series], machine: &str) -> String {
    let mut body = String::new();
    let mut top = MARGIN;
    for scenario in series::scenarios(series) {
        let ranked = series::ranking(series, scenario);
        body.push_str(&panel(scenario, &ranked, top));
        top += HEADER_HEIGHT + ROW_HEIGHT * ranked.len() as f64 + MARGIN;
    }
    for line in [machine, &legend(series)] {
        top += FOOTER_LINE_HEIGHT;
        body.push_str(&text(MARGIN, top, "quiet", "start", line));
    }
    let height = top + MARGIN;
    document("benchmark results by scenario and system", height, &body)
}

fn panel(scenario: Scenario, ranked: &[&Series], top: f64) -> String {
    let metric = scenario.metric();
    let title = format!("{scenario}: {}", scenario.title());
    let mut svg = text(MARGIN, top + 14.0, "title", "start", &title);
    svg.push_str(&text(
        MARGIN,
        top + 30.0,
        "quiet",
        "start",
        axis_label(metric),
    ));
    let scale_max = ranked
        .iter()
        .map(|series| Bar::from_series(series).max)
        .fold(f64::MIN_POSITIVE, f64::max);
    for (rank, series) in (0_u32..).zip(ranked) {
        let row = top + HEADER_HEIGHT + ROW_HEIGHT * f64::from(rank);
        svg.push_str(&Bar::from_series(series).draw(series, row, scale_max));
    }
    svg
}

fn axis_label(metric: Metric) -> &'static str {
    match metric {
        Metric::TimePerMessage => "million messages per second; higher is better",
        Metric::TimePerCall => "time per call; lower is better",
        Metric::TimePerCommand => "time per command; lower is better",
        Metric::TimePerElection => "time without a leader; lower is better",
        Metric::TimePerActor => "time per actor; lower is better",
        Metric::TimePerProgram => "time of the program; lower is better",
        Metric::TailLatency => "99th percentile of the latency; lower is better",
        Metric::BytesPerActor => "resident memory per actor; lower is better",
    }
}

/// The values of one bar: throughput for message scenarios, otherwise the measured value.
struct Bar {
    median: f64,
    min: f64,
    max: f64,
    label: String,
}

impl Bar {
    fn from_series(series: &Series) -> Self {
        match series.scenario.metric() {
            Metric::TimePerMessage => Self {
                median: 1_000.0 / series.median(),
                min: 1_000.0 / series.max(),
                max: 1_000.0 / series.min(),
                label: format!("{} M/s", format::millions_per_second(series.median())),
            },
            metric => Self {
                median: series.median(),
                min: series.min(),
                max: series.max(),
                label: format::with_unit(series.median(), metric),
            },
        }
    }

    fn draw(&self, series: &Series, row: f64, scale_max: f64) -> String {
        let x = |value: f64| BAR_LEFT + (BAR_RIGHT - BAR_LEFT) * value / scale_max;
        let class = match series.system.kind {
            _ if series.is_greenroom() => "ours",
            SystemKind::Actors => "actors",
            SystemKind::Channel
            | SystemKind::Policies
            | SystemKind::Remote
            | SystemKind::ReplicatedLog => "channel",
        };
        let (width, middle) = (x(self.median) - BAR_LEFT, row + BAR_HEIGHT / 2.0);
        let (from, to) = (x(self.min), x(self.max));
        let name = series.system.name;
        text(BAR_LEFT - 8.0, row + 11.0, "", "end", name)
            + &format!(
                "<rect class=\"{class}\" x=\"{BAR_LEFT}\" y=\"{row:.1}\" width=\"{width:.1}\" \
                 height=\"{BAR_HEIGHT}\" rx=\"2\"/>\n\
                 <line class=\"spread\" x1=\"{from:.1}\" x2=\"{to:.1}\" y1=\"{middle:.1}\" \
                 y2=\"{middle:.1}\"/>\n"
            )
            + &text(
                to.max(x(self.median)) + 6.0,
                row + 11.0,
                "quiet",
                "start",
                &self.label,
            )
    }
}

fn legend(series: &[Series]) -> String {
    let rounds = series.first().map_or(0, |series| series.measurements.len());
    format!("medians of {rounds} rounds; lines span min to max; pale bars are plain channels")
}
