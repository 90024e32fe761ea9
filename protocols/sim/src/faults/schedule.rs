//! [`Schedule`]: which faults happen when.

use std::fmt;
use std::slice;
use std::time::Duration;

use super::Fault;

/// Which faults happen when, to be [followed](crate::World::follow) by a world.
///
/// It is drawn from a [`FaultMix`](super::FaultMix), or written down:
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
/// assert_eq!(schedule.to_string(), "  at 2.4s for 350ms: nodes 0 and 2 are cut off\n");
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Schedule(pub(crate) Vec<ScheduledFault>);

/// A fault, and its time.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ScheduledFault {
    /// When it begins, from the beginning of the schedule.
    pub at: Duration,
    /// How long it lasts. It says nothing where a fault is over at once, such as a cut.
    pub duration: Duration,
    /// What goes wrong.
    pub fault: Fault,
}

impl FromIterator<ScheduledFault> for Schedule {
    fn from_iter<I: IntoIterator<Item = ScheduledFault>>(faults: I) -> Self {
        Self(faults.into_iter().collect())
    }
}

impl<'a> IntoIterator for &'a Schedule {
    type Item = &'a ScheduledFault;
    type IntoIter = slice::Iter<'a, ScheduledFault>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

/// A line for each fault.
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
            duration: lasts,
            fault,
        } = self;
        if fault.is_instantaneous() || matches!(fault, Fault::Removal(_)) {
            write!(f, "at {at:?}: {fault}")
        } else {
            write!(f, "at {at:?} for {lasts:?}: {fault}")
        }
    }
}
