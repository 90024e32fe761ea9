//! How the sender of a parked message discards it.

use std::sync::Arc;

use super::dispatcher::Continuation;
use crate::durable::attempt::TaskError;
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::shard::commit::Commit;
use crate::durable::shard::state::Ownership;
use crate::durable::store::records::{
    Body, Destination, Position, Queued, ShardKey, StoredParked, decode, encode,
};
use crate::durable::wire::Refusal;

impl HostedType {
    /// Adds what discards a parked message to `commit`.
    ///
    /// An earlier attempt may still be on its way. So an entity is sent an empty message in its
    /// place, after which it takes that attempt for a repeat.
    pub(crate) async fn discard(
        &self,
        ownership: Ownership,
        position: Position,
        parked: &StoredParked,
        commit: &mut Commit,
    ) -> Result<Continuation, Refusal> {
        let key = ShardKey::Queue(position).encode();
        let sharding = self.runtime.sharding();
        let is_hosted = match &parked.to.destination {
            Destination::Entities(name) => sharding.has_owner(name, &parked.to.key),
            Destination::Sagas(_) | Destination::Cleanup => false,
        };
        let entry = self.get(ownership, key.clone()).await?;
        let mut entry = entry.as_deref().map(decode::<Queued>).transpose()?;
        match &mut entry {
            // A timer's entity knows that it is cancelled.
            Some(Queued::Message { body, .. })
                if is_hosted && !position.is_timer() && !body.is_discarded() =>
            {
                let callback = body.callback.clone();
                *body = Arc::new(Body {
                    callback,
                    ..Body::default()
                });
            }
            Some(Queued::Message { body, .. }) => {
                let error = TaskError::Cancelled { may_have_run: true };
                self.enqueue_error(commit, ownership, &parked.sender, body, error);
                entry = None;
            }
            _ => entry = None,
        }
        Ok(match entry {
            Some(entry) => {
                commit.put(key, encode(&entry));
                Continuation::Empty
            }
            None => {
                commit.delete_message(&parked.to, position);
                Continuation::Remove
            }
        })
    }
}
