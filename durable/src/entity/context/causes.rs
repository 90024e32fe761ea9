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
//! A request is the exception, because its client repeats it to an entity that has lost other
//! changes. Its only task of a method is the one that it has started before, even if the arguments
//! have another invoice number or time by now. The same holds for its other work.
//!
//! A cause counts only if it cannot happen twice without a restore. Other work is identified by its
//! own ID, which never repeats.

use std::collections::BTreeMap;

use bytes::Bytes;
use greenroom::codec::{self, CodecError};
use serde::Serialize;

use crate::entity::definition::DurableEntity;
use crate::store::records::{Address, Destination, KeySeed, MessageId, digest, encode};
use crate::store::task_records::TaskSummary;
use crate::wall_time::WallTime;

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
    Timer(&'a str, Option<WallTime>),
    /// The kind of a request's only task of that kind without a name.
    OnlyTask(&'a str),
    /// The name of the sagas of which a request starts only one.
    OnlySaga(&'a Destination),
}

pub(crate) struct Cause<'a> {
    entity_type: &'a str,
    key: &'a str,
    /// `None` if the command has no cause that a restore can repeat.
    seed: Option<KeySeed>,
    /// How often each identity has been used.
    uses: BTreeMap<[u64; 2], u32>,
    /// For a request, how much of its work has each [outline](Identity::outline).
    outlines: Option<BTreeMap<[u64; 2], u32>>,
}

impl<'a> Cause<'a> {
    pub(crate) const fn new(entity_type: &'a str, key: &'a str, seed: Option<KeySeed>) -> Self {
        Self {
            entity_type,
            key,
            seed,
            uses: BTreeMap::new(),
            outlines: None,
        }
    }

    /// Notes that the command is a request, and starts the tasks and messages in `work`.
    pub(crate) fn set_request<'b>(&mut self, work: impl Iterator<Item = Identity<'b>>) {
        let outlines = self.outlines.insert(BTreeMap::new());
        for outline in work.filter_map(|identity| identity.outline()) {
            *outlines.entry(digest(&encode(&outline))).or_default() += 1;
        }
    }

    /// Returns the seed of the work with `identity`, if the command has a cause.
    pub(crate) fn derive<'b>(
        &mut self,
        identity: impl FnOnce() -> Identity<'b>,
    ) -> Option<KeySeed> {
        let parent = self.seed?;
        let identity = self.shorten(identity());
        let seed = parent.child(&(self.entity_type, self.key, identity));

        let uses = self.uses.entry(seed.hash).or_default();
        *uses += 1;
        Some(if *uses == 1 { seed } else { seed.child(uses) })
    }

    /// Returns the outline of `identity`, if that tells it from the other work of a request.
    fn shorten<'b>(&self, identity: Identity<'b>) -> Identity<'b> {
        let Some(outlines) = &self.outlines else {
            return identity;
        };

        let is_unique = |outline: &Identity<'_>| {
            let count = outlines.get(&digest(&encode(outline)));
            count.is_none_or(|count| *count == 1)
        };
        identity.outline().filter(is_unique).unwrap_or(identity)
    }

    /// Returns the seed of work without a cause, which has the ID `id` and starts at `now`.
    pub(crate) fn unique(&self, id: MessageId, now: WallTime) -> KeySeed {
        KeySeed::of_id(self.entity_type, self.key, id, now)
    }
}

impl<'a> Identity<'a> {
    /// Returns the identity without the parts that the state or the clock may have supplied.
    const fn outline(&self) -> Option<Self> {
        Some(match *self {
            Self::Task(kind, _) => Self::OnlyTask(kind),
            Self::Message(to, Some(_)) => Self::Message(to, None),
            Self::Message(to, None) => Self::OnlySaga(&to.destination),
            Self::Timer(name, _) => Self::Timer(name, None),
            Self::NamedTask(..) | Self::OnlyTask(_) | Self::OnlySaga(_) => return None,
        })
    }

    /// Returns that of a new `task`, whose seed still is the hash of its arguments.
    pub(crate) fn of_task(task: &'a TaskSummary) -> Self {
        if task.name.is_empty() {
            Self::Task(&task.kind, task.seed.hash)
        } else {
            Self::NamedTask(&task.kind, &task.name)
        }
    }
}
