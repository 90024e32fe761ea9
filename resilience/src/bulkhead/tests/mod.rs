//! The machine beside a naive model, and the gate on a paused clock.

mod exhaustive;
mod model;
mod random;
mod semaphore;
mod state;
