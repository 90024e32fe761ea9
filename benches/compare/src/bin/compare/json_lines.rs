//! Renders the results as JSON Lines.

use serde_json::json;

use crate::measurement::Measurement;
use crate::series::Series;

/// Renders one line per system and scenario. `min` and `max` have the same unit as the median:
/// nanoseconds, or bytes for `memory`.
pub(crate) fn render(series: &[Series]) -> String {
    series.iter().map(|series| line(series) + "\n").collect()
}

fn line(series: &Series) -> String {
    let mut object = json!({
        "scenario": series.scenario.name(),
        "system": series.system.name,
        "min": series.min(),
        "max": series.max(),
        "rounds": series.measurements.len(),
    });

    let (median_key, count_key) = match series.measurements[0] {
        Measurement::Time { .. } => ("ns_per_op", "ops"),
        Measurement::Memory { .. } => ("bytes_per_actor", "actors"),
    };
    object[median_key] = json!(series.median());
    object[count_key] = json!(series.count());

    if let Some(percentiles) = series.percentiles() {
        object["p50_p99_p999"] = json!(percentiles);
    }

    if let Some(allocations) = series.allocations {
        object["allocs_per_op"] = json!(allocations.blocks);
        object["bytes_per_op"] = json!(allocations.bytes);
    }

    object.to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::allocations::Allocations;
    use crate::scenario::Scenario;
    use crate::systems;

    #[test]
    fn json_line_has_the_expected_keys() {
        let series = |measurement, allocations| Series {
            scenario: Scenario::Ask,
            system: &systems::ALL[0],
            measurements: vec![measurement],
            allocations,
        };

        let allocations = Allocations {
            blocks: 2.0,
            bytes: 48.0,
        };
        let ns_per_op = 7.0;
        let bytes_per_actor = 998.0;

        let time = Measurement::Time {
            ns_per_op,
            ops: 5,
            percentiles: None,
        };
        let memory = Measurement::Memory {
            bytes_per_actor,
            actors: 3,
        };

        let text = render(&[series(time, Some(allocations)), series(memory, None)]);
        let lines: Vec<Value> = text
            .lines()
            .map(|line| serde_json::from_str(line).expect("each line is valid JSON"))
            .collect();

        let common = |value: f64| {
            json!({
                "scenario": "ask", "system": "greenroom", "min": value, "max": value, "rounds": 1,
            })
        };
        let mut expected = [common(ns_per_op), common(bytes_per_actor)];
        expected[0]["ns_per_op"] = json!(ns_per_op);
        expected[0]["ops"] = json!(5);
        expected[0]["allocs_per_op"] = json!(2.0);

        expected[0]["bytes_per_op"] = json!(48.0);
        expected[1]["bytes_per_actor"] = json!(bytes_per_actor);
        expected[1]["actors"] = json!(3);
        assert_eq!(lines, expected);
    }
}
