//! The test kit: injected faults, handlers under test, panics and blocking actors.

mod blocking;
mod faults;
mod panics;
mod test_actor;
