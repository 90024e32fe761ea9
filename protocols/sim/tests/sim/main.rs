//! Integration tests of the simulator and its checkers.

mod linearizable;
mod world;
