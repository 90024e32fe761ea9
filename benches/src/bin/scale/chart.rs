//! SVG charts of the saved results: cost against data size, and cost against nodes.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use greenroom_benches::BoxError;
use greenroom_benches::svg::{WIDTH, document, text};
use serde_json::Value;

use crate::report::rounded;

const TOP: f64 = 84.0;
const BOTTOM: f64 = 250.0;
/// The space on each side of a panel.
const MARGIN: f64 = 36.0;

struct Chart {
    case: &'static str,
    title: &'static str,
    /// The column on the horizontal axis, and the function that makes it linear.
    axis: (&'static str, fn(f64) -> f64),
    /// The column and the title of each panel.
    panels: &'static [(&'static str, &'static str)],
}

const CHARTS: [Chart; 2] = [
    Chart {
        case: "storage",
        title: "Cost of one node, by stored events of 100 bytes",
        axis: ("events", f64::log10),
        panels: &[
            ("restart_cpu_ms", "CPU time of a restart (ms)"),
            ("append_written_bytes", "Bytes written per append"),
            ("disk_per_payload", "Disk use / payload"),
        ],
    },
    Chart {
        case: "nodes",
        title: "Cost of a command, by nodes, of which three are voters",
        axis: ("nodes", |nodes| nodes),
        panels: &[
            ("all_nodes_cpu_us", "CPU time of all nodes (µs)"),
            ("busiest_node_cpu_us", "CPU time of the busiest node (µs)"),
        ],
    },
];

/// The CSS class of each line, its name, and the offset of its labels: the baseline, then ours.
const LINES: [(&str, &str, f64); 2] = [("actors", "baseline", -8.0), ("ours", "current", 16.0)];

/// Draws `CASE.jsonl` in `results`, with `CASE.baseline.jsonl` if it exists, as `scale-CASE.svg`.
pub fn write(results: &Path, output: &Path) -> Result<(), BoxError> {
    for chart in CHARTS {
        let baseline = results.join(format!("{}.baseline.jsonl", chart.case));
        let baseline = baseline.exists().then(|| read(&baseline)).transpose()?;
        let current = read(&results.join(format!("{}.jsonl", chart.case)))?;
        let svg = chart.draw(&[baseline.unwrap_or_default(), current])?;
        let path = output.join(format!("scale-{}.svg", chart.case));
        fs::write(&path, svg).map_err(|it| format!("cannot write {}: {it}", path.display()))?;
    }
    Ok(())
}

fn read(path: &Path) -> Result<Vec<Value>, BoxError> {
    let parse = || -> Result<_, BoxError> {
        let lines = fs::read_to_string(path)?;
        let rows = serde_json::Deserializer::from_str(&lines).into_iter();
        Ok(rows.collect::<Result<_, _>>()?)
    };
    parse().map_err(|error| format!("cannot read {}: {error}", path.display()).into())
}

impl Chart {
    fn draw(&self, rows: &[Vec<Value>; 2]) -> Result<String, BoxError> {
        let mut body = text(16.0, 24.0, "title", "start", self.title);
        if !rows[0].is_empty() {
            for (x, (class, name, _)) in [WIDTH - 170.0, WIDTH - 80.0].into_iter().zip(LINES) {
                writeln!(body, r#"<circle class="{class}" cx="{x}" cy="20" r="4"/>"#)?;
                body += &text(x + 10.0, 24.0, "", "start", name);
            }
        }
        let width = WIDTH / self.panels.len() as f64;
        for (index, (column, title)) in self.panels.iter().enumerate() {
            let point = |row: &Value| row[self.axis.0].as_f64().zip(row[column].as_f64());
            let lines = rows.each_ref();
            let lines = lines.map(|rows| rows.iter().filter_map(point).collect());
            let left = width * index as f64;
            body += &text(left + width / 2.0, TOP - 30.0, "", "middle", title);
            body += &self.panel(&lines, left + MARGIN, left + width - MARGIN)?;
        }
        Ok(document(self.title, BOTTOM + 50.0, &body))
    }

    /// Draws `lines` on a vertical axis that starts at 0, with the value at each point.
    fn panel(
        &self,
        lines: &[Vec<(f64, f64)>; 2],
        left: f64,
        right: f64,
    ) -> Result<String, BoxError> {
        let (points, linear) = (|| lines.iter().flatten(), self.axis.1);
        let first = points().map(|it| linear(it.0)).fold(f64::MAX, f64::min);
        let span = points().map(|it| linear(it.0) - first).fold(1e-9, f64::max);
        let highest = points().map(|it| it.1).fold(1e-9, f64::max);
        let x = |size: f64| left + (right - left) * (linear(size) - first) / span;
        let y = |cost: f64| BOTTOM - (BOTTOM - TOP) * cost / highest;
        let mut svg = format!("<path class=\"grid\" d=\"M{left:.1} {BOTTOM}H{right:.1}\"/>\n");
        for (size, _) in &lines[1] {
            let label = match size {
                1e6.. => format!("{}M", size / 1e6),
                1e3.. => format!("{}k", size / 1e3),
                _ => size.to_string(),
            };
            svg += &text(x(*size), BOTTOM + 36.0, "quiet", "middle", &label);
        }
        for (points, (class, _, offset)) in lines.iter().zip(LINES) {
            let mut path = String::new();
            for (size, cost) in points {
                let (x, y) = (x(*size), y(*cost));
                write!(path, "{x:.1},{y:.1} ")?;
                writeln!(
                    svg,
                    r#"<circle class="{class}" cx="{x:.1}" cy="{y:.1}" r="3"/>"#
                )?;
                svg += &text(x, y + offset, "", "middle", &rounded(*cost));
            }
            writeln!(
                svg,
                r#"<g class="{class}"><polyline class="line" points="{path}"/></g>"#
            )?;
        }
        Ok(svg)
    }
}

#[test]
fn chart_leaves_out_missing_values() -> Result<(), BoxError> {
    use serde_json::json;

    let baseline = vec![json!({"nodes": 3, "all_nodes_cpu_us": 300})];
    let current = vec![json!({"nodes": 3, "all_nodes_cpu_us": 100, "busiest_node_cpu_us": 50.5})];
    let svg = CHARTS[1].draw(&[baseline, current])?;
    assert_eq!(svg.matches(r#"r="3""#).count(), 3, "{svg}");
    assert!(svg.contains(">50.5<") && !svg.contains("NaN"), "{svg}");
    Ok(())
}
