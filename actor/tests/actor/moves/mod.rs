//! Sharded actors that take their state along, on routers whose routes the tests set.

mod groups;
mod hosts;
mod losses;
mod random_moves;
mod room;
mod transfers;

use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
