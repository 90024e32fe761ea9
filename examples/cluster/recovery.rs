//! Recovery times by fault kind.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::fault::FaultKind;

/// A stage of recovery. The first three are measured from the injection of a fault, the last two
/// from when it is cleared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Milestone {
    FailureDetected,
    /// Recorded only if the fault targets the leader.
    LeaderElected,
    OrdersResumed,
    ClusterConverged,
    OrdersDrained,
}

impl Milestone {
    const ALL: [Self; 5] = [
        Self::FailureDetected,
        Self::LeaderElected,
        Self::OrdersResumed,
        Self::ClusterConverged,
        Self::OrdersDrained,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::FailureDetected => "failure detected",
            Self::LeaderElected => "leader elected",
            Self::OrdersResumed => "orders resumed",
            Self::ClusterConverged => "cluster converged",
            Self::OrdersDrained => "orders drained",
        }
    }
}

/// The time until each milestone that was reached.
pub type MilestoneTimes = BTreeMap<Milestone, Duration>;

/// The milestone times of every injected fault, grouped by kind.
#[derive(Default)]
pub struct RecoveryTimes(BTreeMap<FaultKind, Vec<MilestoneTimes>>);

impl RecoveryTimes {
    /// Returns whether no fault has been recorded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn record(&mut self, kind: FaultKind, times: MilestoneTimes) {
        self.0.entry(kind).or_default().push(times);
    }
}

impl fmt::Display for RecoveryTimes {
    /// Formats a table with a row for each kind of fault and a column for each milestone.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "recovery time in seconds, p50 / max (Nx: reached in only N of the runs)"
        )?;

        write!(f, "\n{:13}", "  n fault")?;
        for milestone in Milestone::ALL {
            write!(f, "  {:>18}", milestone.name())?;
        }

        for (kind, runs) in &self.0 {
            write!(f, "\n{:>3} {:9}", runs.len(), format!("{kind:?}"))?;
            for milestone in Milestone::ALL {
                write!(f, "  {:>18}", cell(runs, milestone))?;
            }
        }

        Ok(())
    }
}

/// Formats the median and maximum time of `milestone`. If only some of the `runs` reached it, the
/// cell starts with their number.
fn cell(runs: &[MilestoneTimes], milestone: Milestone) -> String {
    let mut seconds: Vec<_> = runs
        .iter()
        .filter_map(|times| times.get(&milestone))
        .map(Duration::as_secs_f64)
        .collect();
    seconds.sort_by(f64::total_cmp);

    let Some(max) = seconds.last() else {
        return "-".to_owned();
    };
    let count = seconds.len();
    let median = seconds[count / 2];

    if count < runs.len() {
        format!("{count}x {median:.1} / {max:.1}")
    } else {
        format!("{median:.1} / {max:.1}")
    }
}
