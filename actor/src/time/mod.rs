//! Time for the whole system: one timing wheel and one task that sleeps until its next alarm.

mod deferred_wakeups;
mod driver;
mod wheel;

pub(crate) use driver::{
    TimerCallback, TimerDriver, TimerId, instant_after, park_until, saturating_instant_add,
};
