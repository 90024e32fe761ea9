//! Logs of real nodes in one thread, with faults.

mod conforms;
mod damage;
mod edges;
mod journals;
pub(crate) mod members;
#[cfg(feature = "openraft")]
mod openraft;
mod power;
mod running;
mod services;
mod storm;
