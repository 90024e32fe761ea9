//! Integration tests of the simulator and its checkers.

mod consistency;
mod linearizable;
mod world;
