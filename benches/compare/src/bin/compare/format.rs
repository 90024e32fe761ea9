//! Number formatting for tables.

use crate::allocations::Allocations;
use crate::scenario::Metric;
use crate::systems::Capacity;

/// Formats nanoseconds or bytes with a unit: `285 ns`, `51.2 µs`, `7,360 B`.
pub(crate) fn with_unit(value: f64, metric: Metric) -> String {
    match metric {
        Metric::BytesPerActor => format!("{} B", thousands(value.round() as u64)),
        _ if value >= 10_000_000.0 => format!("{:.0} ms", value / 1_000_000.0),
        _ if value >= 10_000.0 => {
            format!("{:.1} µs", value / 1_000.0)
        }
        _ if value >= 100.0 => {
            format!("{} ns", thousands(value.round() as u64))
        }
        _ => format!("{value:.1} ns"),
    }
}

/// Formats nanoseconds per operation as millions of operations per second.
pub(crate) fn millions_per_second(ns_per_op: f64) -> String {
    let millions = 1_000.0 / ns_per_op;
    if millions >= 10.0 {
        format!("{millions:.1}")
    } else if millions >= 0.1 {
        format!("{millions:.2}")
    } else {
        format!("{millions:.3}")
    }
}

/// Formats a ratio: `2.40×`.
pub(crate) fn ratio(ratio: f64) -> String {
    if ratio >= 10.0 {
        format!("{ratio:.1}×")
    } else {
        format!("{ratio:.2}×")
    }
}

/// Formats allocations and bytes per operation: `3 (112 B)`, or `0`.
pub(crate) fn allocations(allocations: Allocations) -> String {
    let Allocations { blocks, bytes } = allocations;
    if blocks == 0.0 {
        return "0".to_owned();
    }
    format!("{} ({} B)", (blocks * 100.0).round() / 100.0, bytes.round())
}

/// Formats a mailbox capacity.
pub(crate) fn capacity(capacity: Capacity) -> String {
    match capacity {
        Capacity::Messages(count) => thousands(count as u64),
        Capacity::Unbounded => "unbounded".to_owned(),
        Capacity::None => String::new(),
    }
}

/// Formats a number with thousands separators: `1,000,000`.
pub(crate) fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut formatted = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            formatted.push(',');
        }
        formatted.push(digit);
    }

    formatted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_with_units_and_separators() {
        assert_eq!(thousands(7), "7");
        assert_eq!(thousands(1_000_000), "1,000,000");
        assert_eq!(with_unit(28.54, Metric::TimePerMessage), "28.5 ns");
        assert_eq!(with_unit(1_230.6, Metric::TimePerActor), "1,231 ns");
        assert_eq!(with_unit(51_240.0, Metric::TimePerMessage), "51.2 µs");
        assert_eq!(with_unit(812e6, Metric::TimePerElection), "812 ms");
        assert_eq!(with_unit(7_360.2, Metric::BytesPerActor), "7,360 B");
        assert_eq!(millions_per_second(40.0), "25.0");
        assert_eq!(millions_per_second(50_000.0), "0.020");
    }
}
