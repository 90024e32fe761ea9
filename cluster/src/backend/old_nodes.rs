//! Keeps a node from changing the data of an earlier release while that release is running.
//!
//! # Design
//!
//! An upgrade to another stored format takes a full stop. A node that is started too early waits
//! before its first write, so the old nodes are not disturbed and it can be rolled back.
//!
//! Safety does not depend on that, because a node that is frozen or cut off looks like one that has
//! stopped. Each store is fenced before it gets data in the newest format: the data directory in
//! `storage.rs`, etcd in `etcd/settings.rs`, and PostgreSQL by its migration. The handshake keeps
//! the old nodes out of Raft and gossip.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use greenroom::remote::{ConnectError, Node};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::time::sleep;

use crate::config::Config;
use crate::discovery::Discovery;
use crate::error::ClusterError;
use crate::node::LocalNode;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits for as long as `find` describes a running node of an earlier release.
pub(super) async fn wait_until_stopped<F>(
    local: &LocalNode,
    find: impl Fn() -> F,
) -> Result<(), ClusterError>
where
    F: Future<Output = Result<Option<String>, ClusterError>>,
{
    let mut warnings = WarningLimiter::default();
    while let Some(found) = find().await? {
        if warnings.admit().is_some() {
            logging::warn!(
                found,
                "waiting, because an earlier release of Greenroom is running and this upgrade \
                 needs a full stop; stop all of its nodes, or roll back this one, which has \
                 changed nothing"
            );
        }

        local.registry.until_shutdown(sleep(POLL_INTERVAL)).await?;
    }

    Ok(())
}

/// Describes a listed or discovered node that refuses this one because of its release.
pub(super) async fn find_voter(
    local: &LocalNode,
    config: &Config,
) -> Result<Option<String>, ClusterError> {
    let topology = &local.topology;
    let others = topology
        .voters
        .iter()
        .filter(|(name, _)| **name != topology.name);
    let mut addresses: BTreeSet<_> = others.map(|(_, address)| address.clone()).collect();

    if let Some(discovery) = Discovery::new(local, config)? {
        match discovery.lookup().await {
            Ok(discovered) => addresses.extend(discovered),
            Err(problem) => return Ok(Some(format!("its nodes cannot be listed: {problem}"))),
        }
    }

    let dials = addresses.iter().map(|address| dial(&local.node, address));
    Ok(join_all(dials).await.into_iter().flatten().next())
}

async fn dial(node: &Node, address: &str) -> Option<String> {
    let results: Vec<_> = node.connect_all(address).await.ok()?.collect().await;
    let mut errors = results.into_iter().filter_map(Result::err);
    let refusal = errors.find(is_from_old_node)?;
    Some(format!("{address}: {refusal}"))
}

fn is_from_old_node(error: &ConnectError) -> bool {
    match error {
        // The earlier releases had no secrets, and answer a TLS handshake in plaintext.
        ConnectError::Unreachable { error, .. } => error.kind() == io::ErrorKind::InvalidData,
        error => error.is_version_mismatch(),
    }
}
