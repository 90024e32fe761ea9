//! System-wide timers: one timing wheel, and a driver that sleeps until the next deadline.

mod deferred_wakeups;
mod driver;
mod slice;
mod wheel;
mod yielding;

pub(crate) use driver::{
    DEFERRED_WAKEUP_DELAY, TimerCallback, TimerDriver, TimerId, instant_after, park_until,
    saturating_instant_add,
};
pub(crate) use slice::TimeSlice;
