//! SVG charts of dissemination time and false-positive rates.

use std::fmt::Write as _;

use greenroom_benches::svg::{WIDTH, document, text};

use crate::false_positives::FalsePositives;
use crate::link::LinkKind;
use crate::published::{FULL_CONVERGENCE, memberlist_rounds};
use crate::report::{format_number, pairs, per_member_hour, thousands};
use crate::scaling::ScalingResult;
use crate::systems::{Foca, Greenroom, MembershipProtocol};

const LEFT: f64 = 40.0;
const RIGHT: f64 = WIDTH - 190.0;
const TOP: f64 = 50.0;
const BOTTOM: f64 = 300.0;

/// The x coordinates of the right edge of the scenario labels and of the longest bar.
const LABELS_RIGHT: f64 = 290.0;
const BARS_RIGHT: f64 = WIDTH - 60.0;
const BAR_HEIGHT: f64 = 10.0;

/// Returns each cluster size with the dissemination rounds of `system` over TCP, in order of size.
fn rounds_by_size(scaling: &[ScalingResult], system: &str) -> Vec<(u32, f64)> {
    let mut points: Vec<_> = scaling
        .iter()
        .filter(|result| result.system == system && result.kind == LinkKind::Stream)
        .map(|result| (result.size, result.dissemination_rounds[1]))
        .collect();
    points.sort_by_key(|(size, _)| *size);
    points
}

/// Draws the gossip rounds until a broadcast reaches all nodes, by cluster size on a log axis.
pub(crate) fn dissemination(scaling: &[ScalingResult]) -> String {
    let greenroom = rounds_by_size(scaling, Greenroom::NAME);
    let points_by = |rounds: fn(u32) -> f64| {
        greenroom
            .iter()
            .map(|(size, _)| (*size, rounds(*size)))
            .collect()
    };
    let lines: [(&str, &str, Vec<_>); 4] = [
        ("ours", "greenroom", greenroom.clone()),
        ("actors", "foca", rounds_by_size(scaling, Foca::NAME)),
        (
            "channel",
            "memberlist (model)",
            points_by(|size| memberlist_rounds(size, FULL_CONVERGENCE)),
        ),
        (
            "quiet",
            "log\u{2084} n",
            points_by(|size| f64::from(size).log(4.0)),
        ),
    ];
    let all_points = || lines.iter().flat_map(|(.., points)| points);
    let max_rounds = all_points()
        .map(|(_, rounds)| rounds.ceil())
        .fold(1.0, f64::max);
    let decades = all_points()
        .map(|(size, _)| f64::from(*size).log10())
        .fold(1.0, f64::max);
    let x = |size: u32| LEFT + (RIGHT - LEFT) * (f64::from(size).log10() - 1.0) / (decades - 1.0);
    let y = |rounds: f64| BOTTOM - (BOTTOM - TOP) * rounds / max_rounds;

    let title = "Gossip rounds (200 ms) until a broadcast reaches all nodes, by cluster size (TCP)";
    let mut body = text(16.0, 24.0, "title", "start", title);
    for rounds in (0..=max_rounds as u32).step_by(2).map(f64::from) {
        let y = y(rounds);
        let _ = writeln!(body, r#"<path class="grid" d="M{LEFT} {y:.1}H{RIGHT}"/>"#);
        body += &text(LEFT - 8.0, y + 4.0, "quiet", "end", &rounds.to_string());
    }
    for (size, _) in &greenroom {
        body += &text(
            x(*size),
            BOTTOM + 18.0,
            "quiet",
            "middle",
            &thousands(*size),
        );
    }
    for (class, name, points) in &lines {
        let points: Vec<_> = points
            .iter()
            .map(|(size, rounds)| (x(*size), y(*rounds)))
            .collect();
        let path: Vec<_> = points
            .iter()
            .map(|(x, y)| format!("{x:.1},{y:.1}"))
            .collect();
        let path = path.join(" ");
        let _ = writeln!(
            body,
            r#"<g class="{class}"><polyline class="line" points="{path}"/></g>"#
        );
        if let Some((x, y)) = points.last() {
            body += &text(x + 8.0, y + 4.0, "", "start", name);
        }
    }
    document(title, BOTTOM + 34.0, &body)
}

/// Draws the rate at which healthy members are declared down, for each fault scenario.
pub(crate) fn false_positives(results: &[FalsePositives]) -> String {
    let title = "Healthy members declared down per member-hour; lower is better";
    let mut body = text(16.0, 24.0, "title", "start", title);
    let rates = results.iter().map(|result| per_member_hour(result.healthy));
    let max_rate = rates.fold(f64::MIN_POSITIVE, f64::max);
    let mut top = TOP;
    for pair in pairs(results) {
        let name = format!("{}, {}", pair[0].scenario, pair[0].kind);
        body += &text(LABELS_RIGHT - 8.0, top + BAR_HEIGHT + 4.0, "", "end", &name);
        for (class, result) in ["ours", "actors"].into_iter().zip(pair) {
            let rate = per_member_hour(result.healthy);
            let width = (BARS_RIGHT - LABELS_RIGHT) * rate / max_rate;
            let _ = write!(
                body,
                r#"<rect class="{class}" x="{LABELS_RIGHT}" y="{top:.1}" width="{width:.1}" "#,
            );
            let _ = writeln!(body, r#"height="{BAR_HEIGHT}"/>"#);
            let label = format!("{} {}", result.system, format_number(rate));
            body += &text(
                LABELS_RIGHT + width + 6.0,
                top + BAR_HEIGHT - 1.0,
                "quiet",
                "start",
                &label,
            );
            top += BAR_HEIGHT + 1.0;
        }
        top += BAR_HEIGHT;
    }
    document(title, top + 8.0, &body)
}
