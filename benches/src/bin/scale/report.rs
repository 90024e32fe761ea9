//! The results of a case: their medians, a Markdown table, and a file of JSON Lines.

use std::fs;
use std::num::NonZeroUsize;
use std::path::Path;

use greenroom_benches::BoxError;
use serde_json::Value;

/// The name and the value of each column. A name ends with its unit.
pub type Row = Vec<(&'static str, Value)>;

macro_rules! row {
    ($($column:literal: $value:expr,)*) => { vec![$(($column, serde_json::json!($value))),*] };
}
pub(crate) use row;

/// Returns the value of `column`, or NaN if it has none.
pub fn number(row: &Row, column: &str) -> f64 {
    let cell = row.iter().find(|(name, _)| *name == column);
    cell.and_then(|cell| cell.1.as_f64()).unwrap_or(f64::NAN)
}

/// Measures each of `setups` in turn, `count` times, and returns the medians for each.
pub fn rounds<T: Copy>(
    count: NonZeroUsize,
    setups: &[T],
    measure: impl Fn(T) -> Result<Row, BoxError>,
) -> Result<Vec<Row>, BoxError> {
    let mut results = vec![Vec::new(); setups.len()];
    for _ in 0..count.get() {
        for (setup, rows) in setups.iter().zip(&mut results) {
            rows.push(measure(*setup).inspect(progress)?);
        }
    }

    Ok(results.iter().map(|rows| median(rows)).collect())
}

/// Returns the median of each column, but the maximum of `failed`.
pub fn median(rows: &[Row]) -> Row {
    let cell = |(index, (name, _)): (usize, &(&'static str, Value))| {
        let mut rows: Vec<_> = rows.iter().collect();
        rows.sort_by(|a, b| number(a, name).total_cmp(&number(b, name)));
        let rank = match *name {
            "failed" => rows.len() - 1,
            _ => rows.len() / 2,
        };
        rows[rank][index].clone()
    };

    rows[0].iter().enumerate().map(cell).collect()
}

/// Formats `value` as a whole number from 100 on, and with three significant digits below.
fn rounded(value: f64) -> String {
    let decimals = [100.0, 10.0, 1.0]
        .iter()
        .filter(|limit| value < **limit)
        .count();
    format!("{value:.decimals$}")
}

fn text(value: &Value) -> String {
    match value.as_f64() {
        Some(number) if value.is_f64() => rounded(number),
        _ => value.to_string(),
    }
}

fn json_line(row: &Row) -> String {
    let member = |(name, value): &(_, _)| format!("\"{name}\": {}", text(value));
    let members: Vec<_> = row.iter().map(member).collect();
    format!("{{{}}}\n", members.join(", "))
}

/// Prints `row` to standard error, so that it survives a later failure.
pub fn progress(row: &Row) {
    eprint!("{}", json_line(row));
}

/// Prints a table with one line for each column, because there are more columns than rows.
pub fn print(rows: &[Row]) {
    for (index, (name, _)) in rows.first().into_iter().flatten().enumerate() {
        let cells: Vec<_> = rows.iter().map(|row| text(&row[index].1)).collect();
        println!("| {name} | {} |", cells.join(" | ").replace('"', ""));
        if index == 0 {
            println!("| --- |{}", " --: |".repeat(rows.len()));
        }
    }
}

pub fn save(rows: &[Row], directory: &Path, case: &str) -> Result<(), BoxError> {
    let path = directory.join(format!("{case}.jsonl"));
    let lines: String = rows.iter().map(json_line).collect();
    let saved = fs::create_dir_all(directory).and_then(|()| fs::write(&path, lines));
    saved.map_err(|error| format!("cannot write {}: {error}", path.display()).into())
}

#[test]
fn median_keeps_the_worst_count_of_failures() {
    let rounds = [(3.0, 0), (1.0, 7), (2.0, 0)].map(|(cpu_us, failed)| {
        row! { "store": "embedded", "cpu_us": cpu_us, "failed": failed, }
    });
    let expected = "{\"store\": \"embedded\", \"cpu_us\": 2.00, \"failed\": 7}\n";
    assert_eq!(json_line(&median(&rounds)), expected);
}
