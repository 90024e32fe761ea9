//! Runs the entities of `examples/recipes` on three nodes under faults.
//!
//! Each entity imports its client of another service from its parent module. Here, that is a client
//! of a simulated service.

#![allow(unreachable_pub, reason = "the entities are modules of programs")]

mod billing;
mod line_items;
mod tool_loop;
mod transfer;
