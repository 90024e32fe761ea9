//! A durable counter with a periodic timer.

use std::time::Duration;

use greenroom::durable::Schedule;
use greenroom::prelude::*;

const TIMER: &str = "increment";

/// There is one such entity per name, on one node at a time.
pub struct Counter;

#[entity(pub, name = "counters", state = u64)]
impl Counter {
    /// Adds 1 and returns the new value.
    #[message]
    fn increment(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state_mut() += 1;
        *ctx.state()
    }

    #[message]
    fn value(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }

    /// Adds 1 after every `period` from now on, or replies why the period is invalid.
    #[message]
    fn start_timer(&self, period: Duration, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        let schedule = Schedule::after(period).every(period);
        let first_tick = schedule.first_tick(ctx.now());
        first_tick.map_err(|error| error.to_string())?;
        ctx.set_timer(TIMER, schedule).increment();
        Ok(())
    }

    /// Cancels the timer, and returns whether it was set.
    #[message]
    fn stop_timer(&self, ctx: &mut EntityContext<Self>) -> bool {
        ctx.cancel_timer(TIMER)
    }
}
