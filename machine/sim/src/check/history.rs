//! [`History`]: the invocations and responses recorded during a run.

use std::fmt::{self, Debug};
use std::hash::Hash;
use std::time::Duration;

/// The sequential specification of a service: its behavior when it executes one operation at a
/// time.
///
/// ```
/// use greenroom_sim::check::Model;
///
/// /// A counter that returns the number of earlier calls.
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
    /// An operation on the service.
    type Op: Clone + Debug;

    /// The return value of an operation.
    type Ret: Clone + PartialEq + Debug;

    /// Applies `op` to this sequential model of the service, and returns the expected result.
    fn apply(&mut self, op: &Self::Op) -> Self::Ret;

    /// Returns the partition that `op` belongs to, such as a hash of its key.
    ///
    /// Operations in different partitions must be independent. Each partition is checked
    /// separately, which is much faster. By default, all operations are in one partition.
    fn partition(_op: &Self::Op) -> u64 {
        0
    }
}

/// The calls recorded during one run, as input for [`linearizable`](super::linearizable) and the
/// checkers of weaker consistency models.
#[derive(Debug, Clone)]
pub struct History<M: Model> {
    pub(crate) calls: Vec<Call<M>>,
    last_seq: u64,
}

/// The identifier of a call in a [`History`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallId(usize);

/// A time, and a sequence number that orders events recorded at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timestamp {
    time: Duration,
    seq: u64,
}

impl Timestamp {
    pub(crate) const MAX: Self = Self {
        time: Duration::MAX,
        seq: u64::MAX,
    };
}

#[derive(Clone)]
pub(crate) struct Call<M: Model> {
    /// `None` for the calls of [`History::invoke`].
    pub(crate) client: Option<usize>,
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
    /// Creates an empty history.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            calls: Vec::new(),
            last_seq: 0,
        }
    }

    /// Records the invocation of `op` at time `at`.
    ///
    /// Until [`ok`](Self::ok) or [`fail`](Self::fail) is recorded, the call is indeterminate: it
    /// may take effect at any later time, or never.
    pub fn invoke(&mut self, at: Duration, op: M::Op) -> CallId {
        self.push(None, at, op)
    }

    /// Like [`invoke`](Self::invoke), but also records the `client` that made the call, which the
    /// checkers of weaker models than linearizability need. They treat all calls of `invoke` as
    /// those of one further client.
    pub fn invoke_by(&mut self, client: usize, at: Duration, op: M::Op) -> CallId {
        self.push(Some(client), at, op)
    }

    fn push(&mut self, client: Option<usize>, at: Duration, op: M::Op) -> CallId {
        let invoked_at = self.next_timestamp(at);
        self.calls.push(Call {
            client,
            op,
            invoked_at,
            completion: Completion::Unknown,
        });

        CallId(self.calls.len() - 1)
    }

    /// Returns the number of calls that returned a result. A history with few of them proves
    /// little.
    #[must_use]
    pub fn ok_count(&self) -> usize {
        let has_returned = |call: &&Call<M>| matches!(call.completion, Completion::Returned(..));
        self.calls.iter().filter(has_returned).count()
    }

    /// Records that call `id` returned `ret` at time `at`.
    pub fn ok(&mut self, at: Duration, id: CallId, ret: M::Ret) {
        let returned_at = self.next_timestamp(at);
        if let Some(call) = self.calls.get_mut(id.0) {
            call.completion = Completion::Returned(returned_at, ret);
        }
    }

    /// Records that call `id` definitely did not take effect, and never will.
    pub fn fail(&mut self, id: CallId) {
        if let Some(call) = self.calls.get_mut(id.0) {
            call.completion = Completion::Refused;
        }
    }

    /// Returns the calls that may have taken effect, in the order of their invocation.
    pub(crate) fn possible_calls(&self) -> Vec<Call<M>> {
        let mut calls = self.calls.clone();
        calls.retain(|call| !matches!(call.completion, Completion::Refused));
        calls.sort_by_key(|call| call.invoked_at);
        calls
    }

    const fn next_timestamp(&mut self, at: Duration) -> Timestamp {
        self.last_seq += 1;
        Timestamp {
            time: at,
            seq: self.last_seq,
        }
    }
}

impl<M: Model> Default for History<M> {
    fn default() -> Self {
        Self::new()
    }
}

impl<M: Model> Call<M> {
    /// Returns whether this call returned before the same client invoked `other` (program order).
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        self.client == other.client
            && matches!(self.completion, Completion::Returned(at, _) if at < other.invoked_at)
    }
}

impl<M: Model> Debug for Call<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            client,
            op,
            invoked_at,
            completion,
        } = self;

        if let Some(client) = client {
            write!(f, "client {client}, ")?;
        }

        write!(f, "{:?}", invoked_at.time)?;
        match completion {
            Completion::Returned(at, ret) => write!(f, " to {:?}: {op:?} -> {ret:?}", at.time),
            Completion::Refused => write!(f, ": {op:?}, refused"),
            Completion::Unknown => write!(f, ": {op:?}, indeterminate"),
        }
    }
}
