//! Renders the results as Markdown tables and inserts them into `docs/gossip.md`.

use crate::false_positives::{CountOverHours, FalsePositives};
use crate::plan::Results;
use crate::published::{FULL_CONVERGENCE, memberlist_rounds};
use crate::scaling::{BROADCASTS_PER_RUN, ScalingResult};
use crate::systems::{Foca, Greenroom, MembershipProtocol};

/// Replaces the text between `<!-- name -->` and `<!-- /name -->` in `page` with each table.
///
/// # Errors
///
/// Fails if `page` lacks the markers for a table.
pub(crate) fn insert_tables(page: &str, results: &Results) -> Result<String, String> {
    let mut page = page.to_owned();
    for (name, content) in tables(results) {
        let (start_marker, end_marker) =
            (format!("<!-- {name} -->\n"), format!("<!-- /{name} -->"));
        let positions = page.find(&start_marker).zip(page.find(&end_marker));
        let (from, to) = positions.ok_or_else(|| format!("gossip.md has no {name:?} markers"))?;
        page.replace_range(from + start_marker.len()..to, &content);
    }
    Ok(page)
}

/// Returns all tables with their marker names.
pub(crate) fn tables(results: &Results) -> [(&'static str, String); 5] {
    [
        ("dissemination", dissemination(&results.scaling)),
        ("crash", crash_detection(&results.scaling)),
        ("traffic", traffic(&results.scaling)),
        ("false-positives", false_positives(&results.false_positives)),
        ("memory", memory(&results.scaling)),
    ]
}

/// Renders one row per link type and cluster size. `cells` gets greenroom's and foca's results.
fn by_size(
    scaling: &[ScalingResult],
    header: &[&str],
    cells: impl Fn(u32, &ScalingResult, Option<&ScalingResult>) -> Vec<String>,
) -> String {
    let mut greenroom: Vec<_> = scaling
        .iter()
        .filter(|result| result.system == Greenroom::NAME)
        .collect();
    greenroom.sort_by_key(|result| (result.kind, result.size));
    let rows = greenroom.iter().map(|greenroom| {
        let is_same = |result: &&ScalingResult| {
            (result.kind, result.size) == (greenroom.kind, greenroom.size)
        };
        let foca = scaling
            .iter()
            .filter(is_same)
            .find(|result| result.system == Foca::NAME);
        let mut row = vec![greenroom.kind.to_string(), thousands(greenroom.size)];
        row.extend(cells(greenroom.size, greenroom, foca));
        row
    });
    table(&[&["link", "nodes"], header].concat(), rows)
}

fn dissemination(scaling: &[ScalingResult]) -> String {
    let header = [
        "broadcasts",
        "greenroom: half",
        "all",
        "foca: half",
        "all",
        "memberlist: half",
        "all",
    ];
    by_size(scaling, &header, |size, greenroom, foca| {
        let published = [0.5, FULL_CONVERGENCE].map(|fraction| memberlist_rounds(size, fraction));
        let mut row = vec![(greenroom.runs * BROADCASTS_PER_RUN).to_string()];
        row.extend(greenroom.dissemination_rounds.map(format_number));
        row.extend(foca.map_or_else(empty_cells, |foca| {
            foca.dissemination_rounds.map(format_number)
        }));
        row.extend(published.map(format_number));
        row
    })
}

fn crash_detection(scaling: &[ScalingResult]) -> String {
    let header = ["runs", "greenroom: first", "all", "foca: first", "all"];
    by_size(scaling, &header, |_, greenroom, foca| {
        let mut row = vec![greenroom.runs.to_string()];
        row.extend(greenroom.detection_secs.map(format_number));
        row.extend(foca.map_or_else(empty_cells, |foca| foca.detection_secs.map(format_number)));
        row
    })
}

fn traffic(scaling: &[ScalingResult]) -> String {
    let header = [
        "greenroom: idle, per second",
        "per broadcast",
        "foca: idle, per second",
        "per broadcast",
    ];
    let sent = |[messages, bytes]: [f64; 2]| format!("{messages:.1} ({bytes:.0} B)");
    by_size(scaling, &header, |_, greenroom, foca| {
        let mut row = vec![
            sent(greenroom.idle_traffic),
            sent(greenroom.broadcast_traffic),
        ];
        row.extend(foca.map_or_else(empty_cells, |foca| {
            [sent(foca.idle_traffic), sent(foca.broadcast_traffic)]
        }));
        row
    })
}

fn memory(scaling: &[ScalingResult]) -> String {
    let greenroom = scaling
        .iter()
        .filter(|result| result.system == Greenroom::NAME);
    greenroom
        .max_by_key(|result| result.size)
        .map_or_else(String::new, |result| {
            let (size, memory) = (f64::from(result.size), result.memory as f64);
            format!(
                "A cluster of {} nodes with full membership lists uses {:.1} GiB: {:.0} bytes per \
             member per node, including simulator overhead.\n",
                thousands(result.size),
                memory / f64::from(1 << 30),
                memory / size.powi(2)
            )
        })
}

fn false_positives(results: &[FalsePositives]) -> String {
    let rows = pairs(results).map(|pair| {
        let [greenroom, _] = pair;
        let hours = format!("{:.0}", greenroom.healthy.1);
        let mut row = vec![
            greenroom.kind.to_string(),
            greenroom.scenario.to_string(),
            hours,
        ];
        for result in pair {
            let slow = Some(result.degraded).filter(|(_, hours)| *hours > 0.0);
            row.extend([
                format_number(per_member_hour(result.healthy)),
                slow.map_or_else(String::new, |count| format_number(per_member_hour(count))),
            ]);
            row.push(format_number(result.detection_secs));
        }
        row
    });
    let header = [
        "link",
        "fault",
        "member-hours",
        "greenroom: healthy",
        "degraded",
        "detection (s)",
        "foca: healthy",
        "degraded",
        "detection (s)",
    ];
    table(&header, rows)
}

/// Pairs each greenroom result with the corresponding foca result.
pub(crate) fn pairs(results: &[FalsePositives]) -> impl Iterator<Item = [&FalsePositives; 2]> {
    let results_of = |system| results.iter().filter(move |result| result.system == system);
    results_of(Greenroom::NAME)
        .zip(results_of(Foca::NAME))
        .map(Into::into)
}

/// Returns the number of events per member-hour.
pub(crate) fn per_member_hour((count, hours): CountOverHours) -> f64 {
    count as f64 / hours
}

fn empty_cells<const N: usize>() -> [String; N] {
    [const { String::new() }; N]
}

fn table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let header: Vec<String> = header.iter().map(|&cell| cell.to_owned()).collect();
    let rule = vec!["---".to_owned(); header.len()];
    let rows: String = rows.map(|row| line(&row)).collect();
    line(&header) + &line(&rule) + &rows
}

pub(crate) fn format_number(value: f64) -> String {
    match value {
        0.0 => "0".to_owned(),
        _ if value.is_infinite() => "never".to_owned(),
        _ if value >= 9.95 => format!("{value:.0}"),
        _ if value >= 0.95 => format!("{value:.1}"),
        _ if value >= 0.095 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

pub(crate) fn thousands(size: u32) -> String {
    match size / 1_000 {
        0 => size.to_string(),
        thousands => format!("{thousands},{:03}", size % 1_000),
    }
}
