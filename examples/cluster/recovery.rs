//! Recovery times by fault kind.

use std::collections::BTreeMap;
use std::fmt;

use crate::fault::FaultKind;

/// The stages of recovery. The first three are measured from the injection of a fault, the last two
/// from when it is cleared. A leader election is recorded only if the fault targets the leader.
pub const MILESTONES: [&str; 5] = [
    "failure detected",
    "leader elected",
    "orders resumed",
    "cluster converged",
    "orders drained",
];

/// Seconds until each milestone, or `None` if it was not reached before the fault was cleared.
pub type MilestoneTimes = [Option<f64>; MILESTONES.len()];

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
    /// Formats a table with the median and maximum time of each milestone. If only some runs
    /// reached a milestone, the cell starts with their number.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "recovery time in seconds, p50 / max (Nx: reached in only N of the runs)"
        )?;
        write!(f, "\n{:13}", "  n fault")?;

        for milestone in MILESTONES {
            write!(f, "  {milestone:>18}")?;
        }

        for (kind, runs) in &self.0 {
            write!(f, "\n{:>3} {:9}", runs.len(), format!("{kind:?}"))?;
            for index in 0..MILESTONES.len() {
                let mut samples: Vec<_> = runs.iter().filter_map(|times| times[index]).collect();
                samples.sort_by(f64::total_cmp);

                let cell = match samples[..] {
                    [] => "-".to_owned(),
                    [.., max] => {
                        let count_prefix = match samples.len() < runs.len() {
                            true => format!("{}x ", samples.len()),
                            false => String::new(),
                        };
                        format!("{count_prefix}{:.1} / {max:.1}", samples[samples.len() / 2])
                    }
                };

                write!(f, "  {cell:>18}")?;
            }
        }

        Ok(())
    }
}
