//! [`Violation`]: an invariant of the state in memory that does not hold.

/// The invariant that does not hold, in words.
///
/// It is returned instead of raised as a panic, which the supervisor of an entity would catch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Violation(pub(crate) &'static str);

pub(crate) const fn ensure(holds: bool, invariant: &'static str) -> Result<(), Violation> {
    if holds {
        Ok(())
    } else {
        Err(Violation(invariant))
    }
}
