//! Durable entities on nodes that are processes, with faults on top of a steady load.

mod faults;
mod nodes;
mod peer;
