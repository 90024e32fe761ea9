//! Adapter for greenroom's replicated log, with three processes connected by mutual TLS.

use std::path::Path;

use ::greenroom::remote::TestCa;
use ::greenroom::unstable::journal::MemoryStorage;

use super::NODE_NAMES;
use super::greenroom::{CommandCounter, propose_all};
use super::replica_process::{
    ReplicaProcess, hand_over_to_first, start_child_node, start_node, start_replica,
};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::Load;

pub(in super::super) async fn commit(load: Load, clients: u64) -> RoundResult {
    let ca = TestCa::new()?;
    let [local_name, others @ ..] = NODE_NAMES;
    let mut members = Vec::new();
    for name in others {
        members.push(ReplicaProcess::spawn(
            "log",
            Path::new("."),
            name,
            &ca.issue(name)?,
        )?);
    }

    let (system, node) = start_node(local_name, &ca.issue(local_name)?).await?;
    let mut addresses = vec![node.address().to_string()];
    for member in &mut members {
        addresses.push(member.read_line()?);
    }

    for member in &mut members {
        member.send_line(&serde_json::json!(addresses))?;
    }

    let log = start_replica(&system, &node, &addresses, MemoryStorage::default()).await?;
    log.wait_for_leadership().await?;
    harness::commit(load, clients, log, propose_all).await
}

/// Runs a replica in a child process. If it is elected, it transfers leadership to the parent.
pub(in super::super) async fn serve() -> Result<(), BoxError> {
    let (system, node, addresses) = start_child_node().await?;
    let log = start_replica(&system, &node, &addresses, MemoryStorage::default()).await?;
    hand_over_to_first::<CommandCounter>(&log).await
}
