//! [`Replica`]: its state, its recovery after a restart, and the dispatch of its inputs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::Machine;

use super::authenticator::{Authenticator, Crypto, Verdict};
use super::config::Config;
use super::message::{
    Body, Certificate, Digest, MemberId, Message, NewView, Payload, Signed, SignedRequest,
    Timestamp, ViewChange, seq_of,
};
use super::ordering::{Pending, Slot};
use super::output::{Event, Output, OutputQueue};
use super::record::{Entry, Record, Snapshot};
use super::retransmission::Queries;
use super::view_change::ViewTimer;
use crate::config_error::ConfigError;

/// The deterministic state machine that a [`Replica`] executes. An error from any method
/// [halts](Event::Halted) the replica.
pub trait Service {
    /// Executes `operation` and returns its result.
    ///
    /// # Errors
    ///
    /// Fail only for a local cause. A faulty client can send any bytes, so report an invalid
    /// operation in the result.
    fn execute(&mut self, operation: &[u8]) -> Result<Vec<u8>, String>;

    /// Encodes the state. Equal states must have equal encodings on all replicas.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be encoded.
    fn snapshot(&self) -> Result<Vec<u8>, String>;

    /// Replaces the state with a `snapshot` that a correct replica took after request `seq`.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot cannot be decoded.
    fn restore(&mut self, seq: u64, snapshot: &[u8]) -> Result<(), String>;
}

/// An input of a [`Replica`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// A message from any source, which need not be trusted.
    Received(Message),
    /// The last [`Output::Persist`] is durable.
    Persisted,
}

/// The progress of a [`Replica`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct PbftStatus {
    /// The current view. Its primary is the replica at this index, modulo the number of replicas.
    pub view: u64,
    /// Whether the replica waits for `view` to start. It then executes requests but does not vote.
    pub is_changing_view: bool,
    /// The sequence number of the last executed request.
    pub executed: u64,
    /// The sequence number of the last stable checkpoint.
    pub stable_checkpoint: u64,
    /// The number of client requests that wait for execution.
    pub pending_requests: usize,
}

/// A PBFT replica. See the [module documentation](super).
#[derive(Debug)]
pub struct Replica<S> {
    pub(super) auth: Authenticator,
    pub(super) service: S,
    pub(super) outputs: OutputQueue,
    is_halted: bool,

    pub(super) view: u64,
    /// Whether `view` has started.
    pub(super) is_active: bool,
    /// The proof that `view` has started, for replicas that missed it. View 0 needs none.
    pub(super) new_view: Option<Arc<Signed<NewView>>>,
    /// The digests that the view must assign, because they may have committed in an earlier one.
    pub(super) required: BTreeMap<u64, Digest>,
    /// The latest view change of each replica.
    pub(super) view_changes: BTreeMap<MemberId, Arc<Signed<ViewChange>>>,
    /// The requests that this replica has fetched in order to start `view` as its primary.
    pub(super) fetched: BTreeMap<Digest, SignedRequest>,
    pub(super) view_timer: ViewTimer,
    /// The number of view changes since a request was last executed in an active view.
    pub(super) failed_views: u32,

    /// The log between the watermarks.
    pub(super) slots: BTreeMap<u64, Slot>,
    /// The highest sequence number that is known to be assigned in `view`.
    pub(super) assigned: u64,
    pub(super) executed: u64,
    /// At most one request of each client, oldest first.
    pub(super) pending: VecDeque<Pending>,
    /// The last executed request of each client, and its result.
    pub(super) replies: BTreeMap<MemberId, (Timestamp, Payload)>,

    /// The last stable checkpoint, which is the low watermark. If it is above `executed`, the
    /// replica is fetching its snapshot.
    pub(super) stable: Option<Certificate>,
    /// The snapshots from the low watermark on.
    pub(super) snapshots: BTreeMap<u64, Arc<Snapshot>>,
    /// The verified chunks of the snapshot that is being fetched.
    pub(super) transfer: Vec<Payload>,
    pub(super) queries: Queries,
}

impl<S: Service> Replica<S> {
    /// Recovers the replica `id` from its `records`, which are empty on the first start. Records
    /// with the same key must be in the order in which they were written. `service` is the initial
    /// state, and `session` must be higher on each start.
    ///
    /// # Errors
    ///
    /// Fails if `config` is invalid.
    ///
    /// # Panics
    ///
    /// Panics if `id` is not a replica.
    pub fn open(
        id: MemberId,
        config: Config,
        crypto: Arc<dyn Crypto>,
        service: S,
        session: u64,
        records: impl IntoIterator<Item = Record>,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        assert!(id.0 < config.replicas, "expected the ID of a replica");

        let mut replica = Self {
            auth: Authenticator { id, config, crypto },
            service,
            outputs: OutputQueue::default(),
            is_halted: false,
            view: 0,
            is_active: true,
            new_view: None,
            required: BTreeMap::new(),
            view_changes: BTreeMap::new(),
            fetched: BTreeMap::new(),
            view_timer: ViewTimer::Stopped,
            failed_views: 0,
            slots: BTreeMap::new(),
            assigned: 0,
            executed: 0,
            pending: VecDeque::new(),
            replies: BTreeMap::new(),
            stable: None,
            snapshots: BTreeMap::new(),
            transfer: Vec::new(),
            queries: Queries::new(id, session),
        };

        // In key order, the view and the low watermark precede the records that depend on them.
        let entries: BTreeMap<_, _> = records
            .into_iter()
            .map(|record| (record.key(), record.0))
            .collect();
        for entry in entries.into_values() {
            replica.recover(entry);
        }

        replica.recover_state();
        replica.execute_committed();
        Ok(replica)
    }

    fn recover(&mut self, entry: Entry) {
        match entry {
            Entry::ViewChange(message) => self.set_view_change(message),
            Entry::NewView(message) => self.set_new_view(message),
            Entry::Stable(certificate) => self.stable = Some(certificate),
            Entry::Snapshot(snapshot) if snapshot.vote.seq >= self.low_watermark() => {
                if self.is_in_window(snapshot.vote.seq) {
                    self.add_vote(self.auth.sign(snapshot.vote));
                }
                self.snapshots.insert(snapshot.vote.seq, snapshot);
            }
            Entry::Accepted(accepted) if self.is_in_window(accepted.vote.seq) => {
                self.set_accepted(accepted);
            }
            Entry::Prepared(prepared) if self.is_in_window(prepared.certificate.vote.seq) => {
                let commit = self.sign_commit(prepared.certificate.vote);
                self.slot(commit.body.seq).prepared = Some(prepared);
                self.add_vote(commit);
            }
            Entry::Committed(committed) if self.is_in_window(committed.certificate.vote.seq) => {
                let seq = committed.certificate.vote.seq;
                self.slot(seq).committed = Some(committed);
            }
            _ => {}
        }
    }

    /// Returns the service, whose state reflects the requests that this replica has executed.
    pub const fn service(&self) -> &S {
        &self.service
    }

    /// Returns the progress of this replica.
    pub fn status(&self) -> PbftStatus {
        PbftStatus {
            view: self.view,
            is_changing_view: !self.is_active,
            executed: self.executed,
            stable_checkpoint: self.low_watermark(),
            pending_requests: self.pending.len(),
        }
    }

    /// Returns whether the service has failed. [`Event::Halted`] has the error.
    pub const fn is_halted(&self) -> bool {
        self.is_halted
    }

    pub(super) fn halt(&mut self, error: String) {
        self.is_halted = true;
        self.outputs.emit(Event::Halted(error));
    }

    pub(super) const fn config(&self) -> &Config {
        &self.auth.config
    }

    pub(super) fn is_primary(&self) -> bool {
        self.config().primary(self.view) == self.auth.id
    }

    pub(super) fn low_watermark(&self) -> u64 {
        seq_of(self.stable.as_ref())
    }

    pub(super) fn is_in_window(&self, seq: u64) -> bool {
        let distance = seq.saturating_sub(self.low_watermark());
        (1..=self.config().window()).contains(&distance)
    }

    /// Sends `body` to the other replicas.
    pub(super) fn broadcast(&mut self, body: &Body) {
        for to in self.config().replica_ids() {
            if to != self.auth.id {
                self.outputs.send(to, body.clone());
            }
        }
    }

    fn receive(&mut self, body: Body) -> Verdict {
        match body {
            Body::Request(request) => self.on_request(request),
            Body::Reply(_) => Err("a replica received a reply"),
            Body::PrePrepare(message) => self.on_pre_prepare(message),
            Body::Vote(vote) => self.on_vote(vote),
            Body::ViewChange(message) => self.on_view_change(message),
            Body::NewView(message) => self.on_new_view(&message),
            Body::Query(query) => self.on_query(&query),
            Body::Committed(committed) => self.on_committed(committed),
            Body::Stable(certificate) => self.on_stable(certificate),
            Body::Fetched(request) => {
                self.on_fetched(request);
                Ok(())
            }
            Body::Chunk(chunk) => self.on_chunk(chunk),
        }
    }

    fn on_persisted(&mut self) {
        for (to, body) in self.outputs.complete_write() {
            match body {
                Body::Vote(vote) if to == self.auth.id => self.count_vote(vote),
                body => self.outputs.send_now(to, body),
            }
        }
    }

    /// Takes the steps that any input may have enabled.
    fn advance(&mut self, now: Duration) {
        self.execute_committed();
        self.propose_pending();
        self.update_view_timer(now);
    }
}

impl<S: Service> Machine for Replica<S> {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Duration, input: Input) {
        if self.is_halted {
            return;
        }

        match input {
            Input::Persisted => self.on_persisted(),
            Input::Received(_) if self.outputs.is_backlogged() => return,
            Input::Received(message) => {
                if let Err(reason) = self.receive(message.0) {
                    self.outputs.emit(Event::Rejected(reason));
                }
            }
        }

        self.advance(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        if self.is_halted {
            return;
        }

        if self.view_timer.deadline().is_some_and(|at| at <= now) {
            self.start_view_change(self.view.saturating_add(1));
        }

        if self.queries.next_tick <= now {
            self.queries.next_tick = now + self.config().retransmit_interval;
            if !self.outputs.is_backlogged() {
                self.tick();
            }
        }

        self.advance(now);
    }

    fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let tick = self.queries.next_tick;
        let deadline = self.view_timer.deadline().map_or(tick, |at| at.min(tick));
        (!self.is_halted).then_some(deadline)
    }
}
