//! Tests of the protocols that store their state in PostgreSQL.

mod connector;
mod credentials;
mod entity_store;
mod journal;
mod replicated_log;
#[path = "../../../protocols/tests/protocols/replicated_log/restarts.rs"]
mod restarts;
mod saga_receiver;
mod secrets;
#[allow(dead_code, reason = "shared with another test target")]
#[path = "../../../protocols/tests/protocols/replicated_log/support.rs"]
mod support;
#[path = "../../../protocols/tests/protocols/two_phase/transfers.rs"]
mod transfers;
mod two_phase;
