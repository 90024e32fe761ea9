//! [`IdleState`]: an entity in memory that has no actor.

use std::collections::BTreeMap;
use std::mem::take;

use greenroom::codec::CodecError;
use serde::{Deserialize, Serialize};

use super::activation::snapshots::LastSnapshot;
use super::activation::{Activation, run_user_code};
use super::followers::Followers;
use super::host::EntityHost;
use crate::store::records::{Marks, Position, decode, encode};
use crate::wire::Refusal;

/// What an allocator adds to an allocation.
const ALLOCATION_OVERHEAD: usize = 16;

pub(super) struct IdleState {
    /// An encoded [`Record`].
    record: Box<[u8]>,
    /// The polls keep waiting, because each change needs an actor, which takes them back.
    followers: Option<Box<Followers>>,
}

#[derive(Serialize, Deserialize)]
struct Record<'a> {
    revision: u64,
    marks: Marks,
    snapshot: LastSnapshot,
    timers: BTreeMap<String, Position>,
    #[serde(borrow)]
    tasks: Vec<(&'a str, Position)>,
    #[serde(with = "serde_bytes")]
    state: &'a [u8],
}

impl IdleState {
    /// Encodes `activation` like a snapshot, and drops the part of the entity that is not stored.
    pub(super) fn new(mut activation: Box<Activation>) -> Result<Self, Refusal> {
        run_user_code(move || {
            let state = activation.instance.encode_state()?;
            let followers = take(&mut activation.followers);
            let scope = activation.instance.scope();
            let record = Record {
                revision: activation.revision,
                marks: activation.marks,
                snapshot: activation.snapshot,
                timers: take(&mut scope.timers),
                tasks: scope.pending_tasks.iter().collect(),
                state: &state,
            };

            Ok(Self {
                // A copy, because a shrunk allocation would leave a hole.
                record: encode(&record).as_slice().into(),
                followers: (!followers.is_empty()).then(|| Box::new(followers)),
            })
        })
    }

    pub(super) fn size(&self) -> usize {
        self.record.len() + ALLOCATION_OVERHEAD
    }

    pub(super) fn activate(self, host: &EntityHost, key: &str) -> Result<Box<Activation>, Refusal> {
        let record: Record<'_> = decode(&self.record)?;
        let mut activation = Activation::new(run_user_code(|| (host.factory)(key))?);

        run_user_code(
            || match activation.instance.restore(record.state)?.is_break() {
                true => Err(CodecError::new("the state has an unknown version")),
                false => Ok(()),
            },
        )?;
        activation.revision = record.revision;
        activation.marks = record.marks;
        activation.snapshot = record.snapshot;
        activation.size.set_state(record.state.len());
        activation.followers = self.followers.map(|boxed| *boxed).unwrap_or_default();

        let scope = activation.instance.scope();
        scope.timers = record.timers;
        for (name, position) in record.tasks {
            scope.pending_tasks.insert(name, position);
        }

        activation.compute_digest()?;
        Ok(activation)
    }
}
