//! The key with the [`system_name`] of a cluster on etcd.
//!
//! [`check`] and [`claim`] accept any node that has a cluster name. Only retry their outer error.

use etcd_client::{Compare, CompareOp, Txn, TxnOp};
use greenroom_protocols::replicated_log::external::StoreError;

use super::client::{Client, TIMEOUT};
use crate::backend::system_name::{self, Place};
use crate::config::Config;
use crate::error::ClusterError;

const KEY: &str = "system";

/// Refuses the node if the cluster belongs to another system. It writes nothing.
pub(super) async fn check(
    client: &Client,
    config: &Config,
) -> Result<Result<(), ClusterError>, StoreError> {
    let Some(own) = config.required_system() else {
        return Ok(Ok(()));
    };

    compare(client, own, read(client)).await
}

/// Returns whether the cluster belongs to another system than `own`.
pub(super) async fn is_of_another(client: &Client, own: &str) -> Result<bool, StoreError> {
    Ok(compare(client, own, read(client)).await?.is_err())
}

fn read(client: &Client) -> Txn {
    Txn::new().and_then([TxnOp::get(client.key(KEY), None)])
}

/// Records the node's system, or refuses the node if another one was first.
pub(super) async fn claim(
    client: &Client,
    config: &Config,
) -> Result<Result<(), ClusterError>, StoreError> {
    let Some(own) = config.claiming_system() else {
        return Ok(Ok(()));
    };

    let key = client.key(KEY);
    let txn = Txn::new()
        .when([Compare::create_revision(&*key, CompareOp::Equal, 0)])
        .and_then([TxnOp::put(&*key, own, None)])
        .or_else([TxnOp::get(&*key, None)]);
    let compared = compare(client, own, txn).await?;

    Ok(match config.required_system() {
        Some(_) => compared,
        None => Ok(()),
    })
}

/// Runs `txn`, and compares `own` with the value that it has read, if any.
async fn compare(
    client: &Client,
    own: &str,
    txn: Txn,
) -> Result<Result<(), ClusterError>, StoreError> {
    let stored = client.unchecked_txn(TIMEOUT, txn).await?.next_key();
    let recorded = stored
        .as_ref()
        .map(|stored| String::from_utf8_lossy(stored.value()));

    let keys = client.key("");
    let place = Place::Etcd(&keys);
    Ok(system_name::compare(own, recorded.as_deref(), place))
}
