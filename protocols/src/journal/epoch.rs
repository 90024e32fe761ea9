//! Epochs that keep rising across restarts and across restores from a backup.

use greenroom::codec::CodecError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::store::{Journal, JournalError, JournalExt, WriteBatch};
use crate::compact_encoding;

/// The number of low bits of a fencing token that count within one cluster. The cluster ID is above
/// them. It is the most that keeps every term below Raft's limit of 2^44.
const TOKEN_BITS: u32 = 36;

/// Returns the lowest fencing token or Raft term of the cluster with ID `cluster_id`.
#[doc(hidden)]
#[must_use]
pub const fn token_floor(cluster_id: u8) -> u64 {
    (cluster_id as u64) << TOKEN_BITS
}

/// Returns the ID of the cluster that issued the fencing token or Raft term `token`.
#[doc(hidden)]
#[must_use]
pub fn cluster_id_of(token: u64) -> u8 {
    u8::try_from(token >> TOKEN_BITS).unwrap_or(u8::MAX)
}

/// Increments the epoch in `keyspace` and waits until it is durable. Returns the owner's ID and the
/// new epoch. The first call stores the ID that `new_id` returns, with epoch 0.
pub(crate) async fn begin_epoch<I, E>(
    journal: &Journal,
    keyspace: u8,
    new_id: impl FnOnce() -> I,
) -> Result<(I, u64), E>
where
    I: Serialize + DeserializeOwned,
    E: From<JournalError> + From<CodecError>,
{
    let (id, epoch) = match &journal.read(keyspace, ..).await?[..] {
        [] => (new_id(), 0),
        [(_, header), ..] => {
            let (id, epoch): (I, u64) = compact_encoding::from_bytes(header)?;
            (id, epoch + 1)
        }
    };

    let header = (id, epoch.max(token_floor(journal.cluster_id())));
    let mut batch = WriteBatch::default();
    batch.put(
        keyspace,
        0,
        postcard::to_vec(&header).expect("a header is serializable"),
    );
    journal.write(batch).await?;

    Ok(header)
}
