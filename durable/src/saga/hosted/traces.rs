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

use super::catalog::Catalog;
use super::events::Moment;
use super::stored::Keys;
use super::wire::{Action, Starter};
use crate::handle::OwnedShard;
use crate::saga::idempotency_keys::after_use;
use crate::shard::commit::Commit;
use crate::shard::context::CommitContext;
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
    /// Returns the hash of a request for the saga `id`, if it is a valid start that needs one.
    pub(super) fn of(
        catalog: &Catalog,
        id: &str,
        action: &Action,
        starter: Option<&Starter>,
    ) -> Option<Self> {
        let (Action::Start(input) | Action::Run(input)) = action else {
            return None;
        };
        if !is_traced(starter) {
            return None;
        }

        Some(Self {
            input: input.clone(),
            hash: catalog
                .current()
                .start_hash(&catalog.name, id, input)
                .ok()?,
        })
    }

    pub(super) async fn read_trace(
        &self,
        keys: Keys,
        shard: &OwnedShard,
    ) -> Result<TracedStart, Refusal> {
        let trace = shard.get(self.trace_key(keys)).await?;
        self.with_trace(trace.as_deref())
    }

    pub(super) fn trace_key(&self, keys: Keys) -> Vec<u8> {
        keys.trace(self.hash)
    }

    pub(super) fn with_trace(&self, trace: Option<&[u8]>) -> Result<TracedStart, Refusal> {
        Ok(TracedStart {
            start: self.clone(),
            trace: trace.map(decode).transpose()?,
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

/// Returns the starter of the saga `id` among the sagas `name`, which a client starts. It holds the
/// seed of the keys, and takes that to the steps on entities.
pub(super) fn client_starter(name: &Arc<str>, id: &Arc<str>, moment: Moment) -> Box<Starter> {
    let message = StartMessage {
        sender: Address {
            destination: Destination::Sagas(Arc::clone(name)),
            key: Arc::clone(id),
        },
        id: MessageId::default(),
        seed: KeySeed {
            earliest: moment.losses.earliest_time(moment.now.wall),
            ..KeySeed::default()
        },
    };
    Box::new(Starter {
        message,
        callback: None,
    })
}

/// Stores the trace of the finished saga `number`, which is retained `until` then.
pub(super) fn leave_trace(
    commit: &mut Commit,
    context: CommitContext<'_>,
    keys: Keys,
    starter: Option<&Starter>,
    number: u64,
    until: WallTime,
) {
    let Some(starter) = starter.filter(|starter| is_traced(Some(starter))) else {
        return;
    };

    let key = keys.trace(starter.message.seed.hash);
    let trace = Trace {
        number,
        expiry: context.expiry_position(until + KeySeed::TRACE_LIFETIME),
    };

    // Unlike a plain expiry, this kind keeps its position when the shard count changes.
    let (prefix, suffix) = key.split_last_chunk().expect("the key ends with a hash");
    let numbers = vec![u32::from_be_bytes(*suffix)];
    let expiry = Queued::ListExpiry(Bytes::copy_from_slice(prefix), numbers);

    commit.enqueue(trace.expiry, encode(&expiry));
    commit.put(key, encode(&trace));
}
