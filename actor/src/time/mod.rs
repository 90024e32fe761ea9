//! Time for the whole system: one timing wheel and one task that sleeps until its next alarm.

mod deferred_wakeups;
mod driver;
mod far;
mod wheel;

pub(crate) use driver::{TimerCallback, TimerDriver, TimerId, park_until};
pub(crate) use far::{instant_after, saturating_instant_add};
