//! The idempotency keys of a saga that a client or the inbox starts, and the trace that it leaves.
//!
//! # Design
//!
//! A client repeats a start that a restore has lost, so the keys follow only from what the client
//! sends: the name, the ID and the input. But after the retention, the same request starts a new
//! saga, which a receiver must not take for a repeat. So a finished saga leaves a [`Trace`] under
//! the hash of its start, and the keys of the next one also depend on that.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::active::Active;
use super::bucket::SagaBucket;
use super::stored::Keys;
use super::wire::{Action, Caller, Starter};
use crate::handle::OwnedShard;
use crate::losses::Losses;
use crate::saga::idempotency_keys::after_use;
use crate::shard::commit::Commit;
use crate::shard::queue::INBOX_SENDER;
use crate::store::records::{
    Address, Destination, KeySeed, MessageId, Position, Queued, decode, encode,
};
use crate::wall_time::WallTime;
use crate::wire::{Refusal, StartMessage};

/// What remains of the last saga with some ID and input.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Trace {
    number: u64,
    /// The entry of the queue that deletes the trace.
    expiry: Position,
}

/// A start whose keys follow from its ID and its input.
#[derive(Clone)]
pub(super) struct HashedStart {
    input: Bytes,
    hash: [u64; 2],
}

/// A start, and the trace that the store has for it.
pub(super) struct TracedStart {
    start: HashedStart,
    trace: Option<Trace>,
}

impl HashedStart {
    pub(super) async fn read_trace(
        &self,
        keys: Keys,
        shard: &OwnedShard,
    ) -> Result<TracedStart, Refusal> {
        let trace = shard.get(keys.trace(self.hash)).await?;
        Ok(TracedStart {
            start: self.clone(),
            trace: trace.as_deref().map(decode).transpose()?,
        })
    }
}

impl TracedStart {
    pub(super) fn has_input(&self, input: &Bytes) -> bool {
        self.start.input == *input
    }

    /// Returns `starter` with the hash from which the keys of the new saga follow.
    pub(super) fn derive_keys(&self, mut starter: Box<Starter>) -> Box<Starter> {
        starter.message.seed.hash = match self.trace {
            Some(trace) => after_use(self.start.hash, trace.number),
            None => self.start.hash,
        };
        starter
    }

    /// Returns the expiry of the old trace. The new saga replaces the trace when it finishes, and
    /// this would delete that early.
    pub(super) fn obsolete_expiry(&self) -> Option<Position> {
        self.trace.map(|trace| trace.expiry)
    }
}

/// Returns whether the keys of a saga follow from its ID and its input. Otherwise, an entity has
/// started it, and they follow from its cause.
pub(super) fn is_traced(starter: Option<&Starter>) -> bool {
    starter.is_none_or(|starter| match &starter.message.sender.destination {
        Destination::Entities(entity_type) => **entity_type == *INBOX_SENDER,
        _ => true,
    })
}

impl SagaBucket {
    /// Returns the hash of a request, if it is a valid start that needs one.
    pub(super) fn hash_start(
        &self,
        id: &str,
        action: &Action,
        caller: &Caller,
    ) -> Option<HashedStart> {
        let (Action::Start(input) | Action::Run(input)) = action else {
            return None;
        };
        if !is_traced(caller.starter.as_deref()) {
            return None;
        }

        let hash = self.sagas.definitions[0].start_hash(&self.sagas.name, id, input);
        Some(HashedStart {
            input: input.clone(),
            hash: hash.ok()?,
        })
    }

    /// Returns the starter of the saga `id` that a client starts at the wall time `now`. It holds
    /// the seed of the keys, and takes that to the steps on entities.
    pub(super) fn client_starter(&self, id: &Arc<str>, now: WallTime) -> Box<Starter> {
        let message = StartMessage {
            sender: Address {
                destination: Destination::Sagas(Arc::clone(&self.sagas.name)),
                key: Arc::clone(id),
            },
            id: MessageId::default(),
            seed: KeySeed {
                earliest: Losses::of(&self.sagas.engine.node.sharding).earliest_time(now),
                ..KeySeed::default()
            },
        };
        Box::new(Starter {
            message,
            callback: None,
        })
    }

    /// Stores the trace of the finished `saga`, whose retention ends at the wall time `until`.
    pub(super) fn leave_trace(&self, commit: &mut Commit, saga: &Active, until: WallTime) {
        let starter = saga.starter.as_deref();
        let Some(starter) = starter.filter(|starter| is_traced(Some(starter))) else {
            return;
        };

        let key = self.keys.trace(starter.message.seed.hash);
        let due = until + KeySeed::TRACE_LIFETIME;
        let trace = Trace {
            number: saga.number,
            expiry: self.shard.context().expiry_position(due),
        };

        // Unlike a plain expiry, this kind keeps its position when the shard count changes.
        let (prefix, number) = key.split_last_chunk().expect("the key ends with a hash");
        let numbers = vec![u32::from_be_bytes(*number)];
        let expiry = Queued::ListExpiry(Bytes::copy_from_slice(prefix), numbers);

        commit.enqueue(trace.expiry, encode(&expiry));
        commit.put(key, encode(&trace));
    }
}
