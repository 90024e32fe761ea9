//! The result of one round, and its encoding for the pipe from the child process.

use std::time::Duration;

pub(crate) use greenroom_benches::BoxError;
use serde_json::{Value, json};

/// A round's measurement, or the error that invalidated it.
pub(crate) type RoundResult = Result<Measurement, BoxError>;

/// The result of one round.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Measurement {
    /// The mean time of `ops` operations, or its 99th percentile in a scenario of tail latency.
    Time {
        ns_per_op: f64,
        ops: u64,
        percentiles: Option<LatencyPercentiles>,
    },
    /// The mean resident memory per actor over `actors` actors.
    Memory { bytes_per_actor: f64, actors: u64 },
}

/// The p50, p99 and p99.9 latencies, in nanoseconds.
pub(crate) type LatencyPercentiles = [f64; 3];

impl Measurement {
    /// Creates a measurement of `ops` operations that took `elapsed` in total.
    pub(crate) fn time(elapsed: Duration, ops: u64) -> Self {
        Self::Time {
            ns_per_op: elapsed.as_nanos() as f64 / ops as f64,
            ops,
            percentiles: None,
        }
    }

    /// Creates a measurement whose value is the 99th percentile of `latencies`.
    pub(crate) fn tail_latency(mut latencies: Vec<Duration>) -> Self {
        latencies.sort_unstable();
        let at = |per_mille: usize| latencies[(latencies.len() * per_mille).div_ceil(1_000) - 1];
        let percentiles = [500, 990, 999].map(|per_mille| at(per_mille).as_nanos() as f64);
        Self::Time {
            ns_per_op: percentiles[1],
            ops: latencies.len() as u64,
            percentiles: Some(percentiles),
        }
    }

    /// Adds latency percentiles to a time measurement.
    #[cfg(any(feature = "nodes", feature = "log-nodes"))]
    pub(crate) fn with_percentiles(mut self, latencies: LatencyPercentiles) -> Self {
        if let Self::Time { percentiles, .. } = &mut self {
            *percentiles = Some(latencies);
        }
        self
    }

    pub(crate) fn percentiles(self) -> Option<LatencyPercentiles> {
        match self {
            Self::Time { percentiles, .. } => percentiles,
            Self::Memory { .. } => None,
        }
    }

    /// Creates a measurement of `actors` actors that occupy `bytes` in total.
    pub(crate) fn memory(bytes: u64, actors: u64) -> Self {
        Self::Memory {
            bytes_per_actor: bytes as f64 / actors as f64,
            actors,
        }
    }

    /// Returns nanoseconds per operation or bytes per actor.
    pub(crate) fn value(self) -> f64 {
        match self {
            Self::Time { ns_per_op, .. } => ns_per_op,
            Self::Memory {
                bytes_per_actor, ..
            } => bytes_per_actor,
        }
    }

    /// Returns the number of operations or actors measured.
    pub(crate) fn count(self) -> u64 {
        match self {
            Self::Time { ops, .. } => ops,
            Self::Memory { actors, .. } => actors,
        }
    }

    /// Serializes the measurement as the JSON line that a round's child process prints.
    pub(crate) fn to_line(self) -> String {
        match self {
            Self::Time {
                ns_per_op,
                ops,
                percentiles,
            } => json!({ "ns_per_op": ns_per_op, "ops": ops, "percentiles": percentiles }),
            Self::Memory {
                bytes_per_actor,
                actors,
            } => {
                json!({ "bytes_per_actor": bytes_per_actor, "actors": actors })
            }
        }
        .to_string()
    }

    /// Parses the output of [`Measurement::to_line`].
    pub(crate) fn from_line(line: &str) -> Result<Self, BoxError> {
        let value: Value = serde_json::from_str(line)?;
        let number = |key: &str| value[key].as_f64();
        let count = |key: &str| value[key].as_u64();
        if let (Some(ns_per_op), Some(ops)) = (number("ns_per_op"), count("ops")) {
            let percentiles = serde_json::from_value(value["percentiles"].clone())?;
            Ok(Self::Time {
                ns_per_op,
                ops,
                percentiles,
            })
        } else if let (Some(bytes_per_actor), Some(actors)) =
            (number("bytes_per_actor"), count("actors"))
        {
            Ok(Self::Memory {
                bytes_per_actor,
                actors,
            })
        } else {
            Err(format!("invalid measurement: {line}").into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurement_round_trips_through_json() {
        for measurement in [
            Measurement::time(Duration::from_nanos(500), 7),
            Measurement::memory(4_096, 3),
            Measurement::Time {
                ns_per_op: 1.0,
                ops: 1,
                percentiles: Some([1.0, 2.0, 3.0]),
            },
        ] {
            let parsed = Measurement::from_line(&measurement.to_line());
            assert_eq!(parsed.expect("`to_line` output parses"), measurement);
        }

        assert!(Measurement::from_line("{}").is_err());
    }
}
