//! A link to another node: who drives its session, over connections, with backpressure.

mod coalesce;
mod dispatcher;
pub(super) mod driver;
mod fragment;
pub(super) mod state;
