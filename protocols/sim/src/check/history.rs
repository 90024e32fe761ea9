//! [`History`]: who asked for what, when, and what was answered.

use std::fmt::{self, Debug};
use std::hash::Hash;
use std::time::Duration;

/// What a service would do if it were one thing that does one call after the other.
///
/// ```
/// use greenroom_sim::check::Model;
///
/// /// Counts calls, and answers with how many there were before.
/// #[derive(Clone, Default, PartialEq, Eq, Hash)]
/// struct Tickets(u64);
///
/// impl Model for Tickets {
///     type Op = ();
///     type Ret = u64;
///
///     fn apply(&mut self, (): &()) -> u64 {
///         self.0 += 1;
///         self.0 - 1
///     }
/// }
/// ```
pub trait Model: Clone + Default + Eq + Hash {
    /// What it can be asked for.
    type Op: Clone + Debug;

    /// What it answers.
    type Ret: Clone + PartialEq + Debug;

    /// Does this, and answers.
    fn apply(&mut self, op: &Self::Op) -> Self::Ret;

    /// Calls with different numbers here don't concern each other, as those for different keys, and
    /// are checked apart, which takes far less time. By default all concern each other.
    fn partition(_op: &Self::Op) -> u64 {
        0
    }
}

/// The calls of one run, for [`linearizable`](super::linearizable).
#[derive(Debug, Clone)]
pub struct History<M: Model> {
    pub(crate) calls: Vec<Call<M>>,
    last_seq: u64,
}

/// A call of a [`History`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallId(usize);

/// What is recorded at the same time is ordered by the number of the record.
pub(crate) type Timestamp = (Duration, u64);

#[derive(Clone)]
pub(crate) struct Call<M: Model> {
    pub(crate) op: M::Op,
    pub(crate) invoked_at: Timestamp,
    pub(crate) completion: Completion<M::Ret>,
}

#[derive(Debug, Clone)]
pub(crate) enum Completion<A> {
    Returned(Timestamp, A),
    Refused,
    Unknown,
}

impl<M: Model> History<M> {
    /// No calls yet.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            calls: Vec::new(),
            last_seq: 0,
        }
    }

    /// Somebody asks for this. As long as no answer is recorded, it may have been done, or not, or
    /// may still be.
    pub fn invoke(&mut self, at: Duration, op: M::Op) -> CallId {
        let invoked_at = self.next_timestamp(at);
        self.calls.push(Call {
            op,
            invoked_at,
            completion: Completion::Unknown,
        });
        CallId(self.calls.len() - 1)
    }

    /// How many calls were answered. Where there are few, little is shown.
    #[must_use]
    pub fn ok_count(&self) -> usize {
        let has_returned = |call: &&Call<M>| matches!(call.completion, Completion::Returned(..));
        self.calls.iter().filter(has_returned).count()
    }

    /// This call was answered.
    pub fn ok(&mut self, at: Duration, id: CallId, ret: M::Ret) {
        let returned_at = self.next_timestamp(at);
        if let Some(call) = self.calls.get_mut(id.0) {
            call.completion = Completion::Returned(returned_at, ret);
        }
    }

    /// This call was certainly not done, and will not be.
    pub fn fail(&mut self, id: CallId) {
        if let Some(call) = self.calls.get_mut(id.0) {
            call.completion = Completion::Refused;
        }
    }

    const fn next_timestamp(&mut self, at: Duration) -> Timestamp {
        self.last_seq += 1;
        (at, self.last_seq)
    }
}

impl<M: Model> Default for History<M> {
    fn default() -> Self {
        Self::new()
    }
}

impl<M: Model> Debug for Call<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            op,
            invoked_at: begun,
            completion: ended,
        } = self;
        write!(f, "{:?}", begun.0)?;
        match ended {
            Completion::Returned(at, ret) => write!(f, " to {:?}: {op:?} -> {ret:?}", at.0),
            Completion::Refused => write!(f, ": {op:?}, refused"),
            Completion::Unknown => write!(f, ": {op:?}, without an answer"),
        }
    }
}
