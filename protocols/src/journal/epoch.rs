//! [`begin_epoch`]: a durable ID and restart count for the owner of a journal.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::store::{Journal, JournalError, WriteBatch};

/// Increments the epoch in `keyspace` and waits until it is durable. Returns the owner's ID and the
/// new epoch. The first call stores the ID that `new_id` returns, with epoch 0.
pub(crate) async fn begin_epoch<I, E>(
    journal: &Journal,
    keyspace: u8,
    new_id: impl FnOnce() -> I,
) -> Result<(I, u64), E>
where
    I: Serialize + DeserializeOwned,
    E: From<JournalError> + From<postcard::Error>,
{
    let header = match &journal.read(keyspace, ..).await?[..] {
        [] => (new_id(), 0),
        [(_, header), ..] => {
            let (id, epoch): (I, u64) = postcard::from_bytes(header)?;
            (id, epoch + 1)
        }
    };
    let mut batch = WriteBatch::default();
    batch.put(keyspace, 0, postcard::to_allocvec(&header)?);
    journal.write(batch).await?;
    Ok(header)
}
