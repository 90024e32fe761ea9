//! [`Claimant`]: the cluster that wants to take the rows of an inbox.
#![cfg_attr(
    not(feature = "postgres"),
    allow(dead_code, reason = "an inbox in memory has no owner")
)]

use futures::future::BoxFuture;
use greenroom::Failure;
use thiserror::Error;
use tokio::sync::OnceCell;

/// Returns the ID of a cluster's data, which backups and exports keep.
pub(super) type FindDataId =
    Box<dyn Fn() -> BoxFuture<'static, Result<String, Failure>> + Send + Sync>;

/// Neither part would do alone: a laptop can have the name of production, and a copy of production
/// under another name has its data.
pub(super) struct Claimant {
    pub(super) cluster_name: String,
    data_id: OnceCell<String>,
    find_data_id: FindDataId,
}

/// The reason why a cluster must not take rows.
#[derive(Debug, Error)]
pub(super) enum ClaimError {
    /// The inbox belongs to another cluster. The text names both, and the remedy.
    #[error("{0}")]
    OtherOwner(String),
    /// The cluster's own store is unavailable. Try again.
    #[error("cannot read the ID of this cluster's data: {0:#}")]
    Unidentified(Failure),
    /// The owner cannot be read or recorded.
    #[error("{0:#}")]
    Database(Failure),
}

impl Claimant {
    pub(super) fn new(cluster_name: &str, find_data_id: FindDataId) -> Self {
        Self {
            cluster_name: cluster_name.to_owned(),
            data_id: OnceCell::new(),
            find_data_id,
        }
    }

    pub(super) async fn data_id(&self) -> Result<&str, ClaimError> {
        let id = self.data_id.get_or_try_init(&self.find_data_id).await;
        Ok(id.map_err(ClaimError::Unidentified)?)
    }
}
