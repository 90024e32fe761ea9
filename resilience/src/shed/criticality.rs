//! [`Criticality`]: the importance of a call under overload.

use std::fmt;

/// The importance of a call, which determines the order in which calls are shed under overload.
///
/// These are the four levels of Google's *Site Reliability Engineering*, chapter 21, "Handling
/// Overload", ordered from least to most critical. There are deliberately few, because all callers
/// have to agree on what they mean.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::Criticality;
///
/// assert!(Criticality::Sheddable < Criticality::default());
/// assert_eq!(Criticality::default(), Criticality::Critical);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Criticality {
    /// The lowest criticality: frequent partial and occasional total unavailability is acceptable,
    /// as for work that is repeated anyway.
    Sheddable,
    /// The second-lowest criticality: partial unavailability is acceptable, as for batch work that
    /// is retried after minutes or hours.
    SheddablePlus,
    /// The default criticality, for calls whose failure has a visible impact.
    #[default]
    Critical,
    /// The highest criticality, for calls whose failure seriously affects users. A service must
    /// have capacity for all expected `Critical` and `CriticalPlus` traffic.
    CriticalPlus,
}

impl Criticality {
    /// All levels, from least to most critical.
    pub const ALL: [Self; 4] = [
        Self::Sheddable,
        Self::SheddablePlus,
        Self::Critical,
        Self::CriticalPlus,
    ];

    /// Returns this level's index in per-criticality arrays.
    pub(crate) const fn index(self) -> usize {
        self as usize
    }
}

/// Writes the lower-case name, such as `sheddable-plus`.
impl fmt::Display for Criticality {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Sheddable => "sheddable",
            Self::SheddablePlus => "sheddable-plus",
            Self::Critical => "critical",
            Self::CriticalPlus => "critical-plus",
        })
    }
}
