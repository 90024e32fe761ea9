//! [`Schedule`]: a list of faults with their start times and durations.

use std::fmt;
use std::slice;
use std::time::Duration;

use super::Fault;

/// A list of timed faults, for [`World::apply_schedule`](crate::World::apply_schedule).
///
/// Sample a schedule from a [`FaultMix`](super::FaultMix), or write one by hand:
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_sim::{ScheduledFault, Fault, NodeId, Schedule};
///
/// let schedule: Schedule = [ScheduledFault {
///     at: Duration::from_millis(2_400),
///     duration: Duration::from_millis(350),
///     fault: Fault::Partition([NodeId(0), NodeId(2)].into()),
/// }]
/// .into_iter()
/// .collect();
/// assert_eq!(schedule.to_string(), "  at 2.4s for 350ms: nodes 0 and 2 are partitioned\n");
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Schedule<F = Fault>(pub(crate) Vec<ScheduledFault<F>>);

/// A fault with its start time and duration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ScheduledFault<F = Fault> {
    /// Start time, relative to the start of the schedule.
    pub at: Duration,
    /// Time until the fault is cleared. Irrelevant for instantaneous faults such as a connection
    /// reset.
    pub duration: Duration,
    /// The fault to inject.
    pub fault: F,
}

impl Default for Schedule {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<F> FromIterator<ScheduledFault<F>> for Schedule<F> {
    fn from_iter<I: IntoIterator<Item = ScheduledFault<F>>>(faults: I) -> Self {
        Self(faults.into_iter().collect())
    }
}

impl<'a, F> IntoIterator for &'a Schedule<F> {
    type Item = &'a ScheduledFault<F>;
    type IntoIter = slice::Iter<'a, ScheduledFault<F>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

/// Prints one fault per line.
impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|scheduled| writeln!(f, "  {scheduled}"))
    }
}

impl fmt::Display for ScheduledFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            at,
            duration,
            fault,
        } = self;

        if fault.is_instantaneous() || matches!(fault, Fault::Removal(_)) {
            write!(f, "at {at:?}: {fault}")
        } else {
            write!(f, "at {at:?} for {duration:?}: {fault}")
        }
    }
}
