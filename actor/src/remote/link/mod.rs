//! A link to another node: who drives its session, over connections, with backpressure.

mod coalesce;
pub(in crate::remote) mod command;
pub(in crate::remote) mod connection;
pub(in crate::remote) mod driver;
pub(in crate::remote) mod flow_control;
pub(in crate::remote) mod fragment;
pub(super) mod instance;
