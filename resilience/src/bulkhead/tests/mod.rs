//! Bulkhead tests: the state machine against a reference model, and `Bulkhead` on a paused clock.

mod exhaustive;
mod model;
mod random;
mod semaphore;
mod state;
