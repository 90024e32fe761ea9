//! Statistics over the rounds of one system in one scenario.

use crate::allocations::Allocations;
use crate::measurement::{LatencyPercentiles, Measurement};
use crate::scenario::Scenario;
use crate::systems::{GREENROOM, SystemKind, SystemUnderTest};

/// The measurements of one system in one scenario.
pub(crate) struct Series {
    pub(crate) scenario: Scenario,
    pub(crate) system: &'static SystemUnderTest,
    /// One measurement per round, in order. Never empty.
    pub(crate) measurements: Vec<Measurement>,
    /// Allocations per operation. Counted only in policy scenarios.
    pub(crate) allocations: Option<Allocations>,
}

impl Series {
    /// Returns the median, averaging the two middle values if the number of rounds is even.
    pub(crate) fn median(&self) -> f64 {
        let sorted = self.sorted();
        let middle = sorted.len() / 2;
        if sorted.len() % 2 == 1 {
            sorted[middle]
        } else {
            f64::midpoint(sorted[middle - 1], sorted[middle])
        }
    }

    pub(crate) fn min(&self) -> f64 {
        self.sorted()[0]
    }

    pub(crate) fn max(&self) -> f64 {
        self.sorted()[self.measurements.len() - 1]
    }

    /// Returns the median of each latency percentile over all rounds, if latencies were recorded.
    pub(crate) fn percentiles(&self) -> Option<LatencyPercentiles> {
        let rounds = self
            .measurements
            .iter()
            .map(|measurement| measurement.percentiles());

        let rounds: Vec<LatencyPercentiles> = rounds.collect::<Option<_>>()?;
        Some([0, 1, 2].map(|index| {
            let mut sorted: Vec<_> = rounds.iter().map(|round| round[index]).collect();
            sorted.sort_by(f64::total_cmp);
            sorted[sorted.len() / 2]
        }))
    }

    /// Returns the number of operations or actors per round.
    pub(crate) fn count(&self) -> u64 {
        self.measurements[0].count()
    }

    pub(crate) fn is_greenroom(&self) -> bool {
        self.system.name == GREENROOM
    }

    /// Returns `false` for greenroom and its variants, such as `greenroom_limiter`.
    fn is_competitor(&self) -> bool {
        !self.system.name.starts_with(GREENROOM)
    }

    fn sorted(&self) -> Vec<f64> {
        let mut values: Vec<f64> = self.measurements.iter().map(|m| m.value()).collect();
        values.sort_by(f64::total_cmp);
        values
    }
}

/// Returns the series of `scenario`, sorted by median with the lowest (best) first.
pub(crate) fn ranking(series: &[Series], scenario: Scenario) -> Vec<&Series> {
    let mut ranked: Vec<&Series> = series.iter().filter(|s| s.scenario == scenario).collect();
    ranked.sort_by(|a, b| a.median().total_cmp(&b.median()));
    ranked
}

/// Returns the best system of `kind` other than greenroom.
pub(crate) fn best_competitor<'a>(ranked: &[&'a Series], kind: SystemKind) -> Option<&'a Series> {
    ranked
        .iter()
        .find(|series| series.system.kind == kind && series.is_competitor())
        .copied()
}

/// Returns greenroom's series.
pub(crate) fn greenroom<'a>(ranked: &[&'a Series]) -> Option<&'a Series> {
    ranked.iter().find(|series| series.is_greenroom()).copied()
}

/// Returns the scenarios that have results, in execution order.
pub(crate) fn scenarios(series: &[Series]) -> Vec<Scenario> {
    let measured = |scenario: &Scenario| series.iter().any(|s| s.scenario == *scenario);
    Scenario::all().iter().copied().filter(measured).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::systems;

    fn series(values: &[f64]) -> Series {
        let measurement = |&ns_per_op: &f64| Measurement::Time {
            ns_per_op,
            ops: 1,
            percentiles: None,
        };

        Series {
            scenario: Scenario::Ask,
            system: &systems::ALL[0],
            measurements: values.iter().map(measurement).collect(),
            allocations: None,
        }
    }

    #[test]
    fn median_is_independent_of_round_order() {
        let odd = series(&[30.0, 10.0, 20.0]);
        assert_eq!((odd.min(), odd.median(), odd.max()), (10.0, 20.0, 30.0));
        assert_eq!(series(&[40.0, 10.0, 30.0, 20.0]).median(), 25.0);
    }

    #[test]
    fn ranking_puts_the_lowest_median_first() {
        let all = [series(&[3.0]), series(&[1.0]), series(&[2.0])];
        let ranked = ranking(&all, Scenario::Ask);
        assert_eq!(
            ranked
                .iter()
                .map(|series| series.median())
                .collect::<Vec<_>>(),
            [1.0, 2.0, 3.0]
        );
        assert!(ranking(&all, Scenario::Spawn).is_empty());
    }
}
