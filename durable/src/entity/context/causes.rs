//! [`Cause`]: gives the tasks, messages and timers of a command their [`KeySeed`]s.
//!
//! # Design
//!
//! After a restore, a timer ticks again, a message is delivered again, and a client repeats its
//! request. The tasks that follow must get the keys that they had, or their receivers would repeat
//! the effects. So a seed is a hash of the cause of the command, of the entity, and of what tells
//! the work from the command's other work. That is never its place in the command: if the restored
//! state differs, one task would get the key of another, and be lost.
//!
//! A cause counts only if it cannot happen twice without a restore. Other work is identified by its
//! own ID, which never repeats.

use std::collections::BTreeMap;

use bytes::Bytes;
use greenroom::codec::{self, CodecError};
use serde::Serialize;

use crate::entity::definition::DurableEntity;
use crate::store::records::{Address, KeySeed, MessageId, digest};

/// The command of a task or a message.
pub(super) struct HashedCommand {
    pub(super) payload: Bytes,
    /// Unlike the payload, it depends neither on the version nor on the order of maps and sets.
    pub(super) hash: [u64; 2],
}

impl HashedCommand {
    pub(super) fn new<E: DurableEntity>(command: &E::Command) -> Result<Self, CodecError> {
        let payload = codec::encode(E::COMMAND_VERSION, command)?.into();
        let hash = digest(&codec::canonical(command)?);
        Ok(Self { payload, hash })
    }
}

/// What tells some work from the other work of its command.
#[derive(Serialize)]
pub(crate) enum Identity<'a> {
    /// The kind and the name. The arguments may differ, for example if they have the time.
    NamedTask(&'a str, &'a str),
    /// The kind, and a hash of the arguments.
    Task(&'a str, [u64; 2]),
    /// The recipient, and a hash of the command. A saga has only its ID, like a task with a name.
    Message(&'a Address, Option<[u64; 2]>),
    /// The name, and the time if the schedule names one. After a restore, a timer that sets itself
    /// for the next period would otherwise give that the keys of a period that has passed.
    Timer(&'a str, Option<u64>),
}

pub(crate) struct Cause<'a> {
    entity_type: &'a str,
    key: &'a str,
    /// `None` if the command has no cause that a restore can repeat.
    seed: Option<KeySeed>,
    /// How often each identity has been used.
    uses: BTreeMap<[u64; 2], u32>,
}

impl<'a> Cause<'a> {
    pub(crate) const fn new(entity_type: &'a str, key: &'a str, seed: Option<KeySeed>) -> Self {
        Self {
            entity_type,
            key,
            seed,
            uses: BTreeMap::new(),
        }
    }

    /// Returns the seed of the work with `identity`, if the command has a cause.
    pub(crate) fn derive<'b>(
        &mut self,
        identity: impl FnOnce() -> Identity<'b>,
    ) -> Option<KeySeed> {
        let seed = self.seed?.child(&(self.entity_type, self.key, identity()));

        let uses = self.uses.entry(seed.hash).or_default();
        *uses += 1;
        Some(if *uses == 1 { seed } else { seed.child(uses) })
    }

    /// Returns the seed of work without a cause, which has the ID `id` and starts at `now`.
    pub(crate) fn unique(&self, id: MessageId, now: u64) -> KeySeed {
        KeySeed::of_id(self.entity_type, self.key, id, now)
    }
}

impl<'a> Identity<'a> {
    pub(super) fn of_task(kind: &'a str, name: &'a str, arguments: [u64; 2]) -> Self {
        if name.is_empty() {
            Self::Task(kind, arguments)
        } else {
            Self::NamedTask(kind, name)
        }
    }
}
