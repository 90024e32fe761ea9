//! [`Activation`]: an entity in memory.

use std::mem::take;

use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;

use super::followers::Followers;
use super::instance::AnyInstance;
use crate::durable::store::records::Marks;
use crate::durable::wire::Refusal;

pub(crate) struct Activation {
    pub(crate) instance: Box<dyn AnyInstance>,
    /// The number of events, or of changes to a state without events. A deletion counts as one.
    pub(crate) revision: u64,
    pub(crate) marks: Marks,
    /// The hash of the stored state, if it has no events.
    pub(super) digest: [u64; 2],
    pub(crate) followers: Followers,
}

impl Activation {
    pub(super) fn new(instance: Box<dyn AnyInstance>) -> Box<Self> {
        Box::new(Self {
            instance,
            revision: 0,
            marks: Marks::default(),
            digest: [0; 2],
            followers: Followers::default(),
        })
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
