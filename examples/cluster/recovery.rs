//! [`Times`]: how long it took until the shop was well again.

use std::collections::BTreeMap;
use std::fmt;

use crate::fault::FaultKind;

/// What there is to wait for: after a trouble has begun that somebody else knows, that another one
/// leads, if it happens to who leads, and that orders go on at the others; after it has ended that
/// all nodes are there, and that no order of before is left.
pub const MILESTONES: [&str; 5] = [
    "all others know",
    "another one leads",
    "orders go on",
    "whole again",
    "no order is left",
];

/// After how many seconds each of it came, if it did before the trouble ended.
pub type MilestoneTimes = [Option<f64>; MILESTONES.len()];

/// For each kind of trouble, whenever it happened.
#[derive(Default)]
pub struct RecoveryTimes(BTreeMap<FaultKind, Vec<MilestoneTimes>>);

impl RecoveryTimes {
    /// Whether nothing has gone wrong.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn record(&mut self, kind: FaultKind, times: MilestoneTimes) {
        self.0.entry(kind).or_default().push(times);
    }
}

impl fmt::Display for RecoveryTimes {
    /// A table: the median and the most of each, and how often it came if not always.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seconds, half and all within")?;
        write!(f, "\n{:13}", "until")?;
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
                        format!(
                            "{count_prefix}{:.1} to {max:.1}",
                            samples[samples.len() / 2]
                        )
                    }
                };
                write!(f, "  {cell:>18}")?;
            }
        }
        Ok(())
    }
}
