//! [`Activation`]: an entity in memory.

pub(super) mod handler;
mod handler_log;
pub(super) mod loading;
pub(super) mod pending_tasks;
mod preparation;
pub(crate) mod request_filter;
pub(super) mod request_use;
pub(super) mod snapshots;

use std::mem::take;
use std::sync::Arc;

use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;

use self::snapshots::LastSnapshot;
use super::followers::Followers;
use super::instance::AnyInstance;
use crate::store::records::{DedupRecord, Marks, digest};
use crate::wire::Refusal;

/// The memory of an activation with its scope, besides the state.
const FIXED_SIZE: usize = 512;

/// The memory of a timer, a pending task or a [`KnownSender`], with a typical name.
const WORK_SIZE: usize = 96;

/// How many times its encoded size a decoded state is taken to need. Text takes less, and many
/// small values take more.
const DECODED_FACTOR: usize = 2;

/// The bytes of events after which even a small state is measured again.
const MIN_UNMEASURED_SIZE: usize = 4_096;

pub(crate) struct Activation {
    pub(crate) instance: Box<dyn AnyInstance>,
    /// The number of the last event, or of the last change to a state without events. A deletion
    /// counts as one. It is below the [floor](crate::store::records::revision) until the first
    /// change after a restore.
    pub(crate) revision: u64,
    pub(crate) marks: Marks,
    /// The floor of each stored jump, and the revision before it. Only a replay needs them.
    pub(super) jumps: Vec<(u64, u64)>,
    /// The hash of the stored state, if it has no events.
    pub(super) digest: [u64; 2],
    pub(crate) followers: Followers,
    /// Saves the next delivery from the same sender a read.
    pub(super) last_sender: Option<Box<KnownSender>>,
    pub(super) size: Size,
    pub(super) snapshot: LastSnapshot,
}

/// A copy of the record of what an entity has handled of one sender.
pub(super) struct KnownSender {
    pub(super) entity_type: Arc<str>,
    pub(super) key: Arc<str>,
    pub(super) record: DedupRecord,
}

/// What is known about the memory of an activation.
#[derive(Default)]
pub(super) struct Size {
    /// The size of the state when it was last encoded.
    state: usize,
    /// The size of the events since then, by which it may have grown.
    events: usize,
    /// The number of timers, pending tasks and known senders.
    work: usize,
}

impl Size {
    pub(super) const fn set_state(&mut self, encoded_size: usize) {
        self.state = encoded_size;
        self.events = 0;
    }

    pub(super) const fn add_event(&mut self, encoded_size: usize) {
        self.events += encoded_size;
    }

    pub(super) const fn estimate(&self) -> usize {
        FIXED_SIZE + DECODED_FACTOR * self.state + self.events + WORK_SIZE * self.work
    }
}

impl Activation {
    pub(super) fn new(instance: Box<dyn AnyInstance>) -> Box<Self> {
        Box::new(Self {
            instance,
            revision: 0,
            marks: Marks::default(),
            jumps: Vec::new(),
            digest: [0; 2],
            followers: Followers::default(),
            last_sender: None,
            size: Size::default(),
            snapshot: LastSnapshot::default(),
        })
    }

    /// Notes the hash of a state without events that has just been restored.
    pub(super) fn compute_digest(&mut self) -> Result<(), Refusal> {
        if !self.instance.has_events() {
            let state = run_user_code(|| self.instance.encode_state())?;
            self.digest = digest(&state);
        }
        Ok(())
    }

    /// Brings its [`Size`] up to date. Events that may have doubled the state are rare enough to
    /// encode it.
    pub(super) fn measure(&mut self) {
        let scope = self.instance.scope();
        self.size.work = scope.timers.len() + scope.pending_tasks.len();
        self.size.work += usize::from(self.last_sender.is_some());

        if self.size.events > self.size.state.max(MIN_UNMEASURED_SIZE) {
            let state = run_user_code(|| self.instance.encode_state());
            let assumed = self.size.state + self.size.events;
            self.size
                .set_state(state.map_or(assumed, |state| state.len()));
        }
    }

    /// Drops the changes that were not committed, and returns whether the state is still valid.
    pub(crate) fn discard_changes(&mut self) -> bool {
        let changes = take(self.instance.scope().changes.get_mut());
        !changes.is_dirty
    }
}

/// Runs `code`, and turns its error or its panic into a refusal.
pub(crate) fn run_user_code<T>(code: impl FnOnce() -> Result<T, CodecError>) -> Result<T, Refusal> {
    Ok(catch_panic(code).map_err(Refusal::failed)??)
}
