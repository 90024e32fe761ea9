//! The state of a replicator, its inputs and outputs, and the merging of records.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use greenroom_machine::{Machine, NodeName};

use super::config::ReplicatorConfig;
use super::delta_log::DeltaLog;
use super::message::{Bytes, Codec, Content, Message};
use super::persistence::Persistence;
use super::pruning::PruningRound;
use super::requests::{CrdtConsistency, ReplicatorError, Request};
use super::roster::{Generation, Roster};
use super::streams::Peer;
use super::value::Value;
use crate::config_error::ConfigError;
use crate::crdt::{CrdtReplicaId, Pruned};

/// An input of a [`Replicator`] with keys `K` and operations `O`.
#[derive(Debug, Clone)]
pub enum Input<K, O> {
    /// Applies an operation. [`Output::Done`] follows.
    Update {
        /// The caller's identifier of the request.
        id: u64,
        /// The key of the value.
        key: K,
        /// The operation to apply.
        op: O,
        /// The nodes that must have the update.
        consistency: CrdtConsistency,
    },
    /// Fetches the updates of other nodes. Read the value after [`Output::Done`].
    Read {
        /// The caller's identifier of the request.
        id: u64,
        /// The nodes whose updates to fetch.
        consistency: CrdtConsistency,
    },
    /// The nodes that are currently reachable. Messages are exchanged only with them.
    Members(BTreeSet<NodeName>),
    /// The voters, which replace [`ReplicatorConfig::initial_nodes`].
    Voters(BTreeSet<NodeName>),
    /// The node has left for good.
    Remove(NodeName),
    /// A message from a node.
    Message(NodeName, Message),
    /// The [`Output::Persist`] with this index is durable.
    Persisted(u64),
}

/// An output of a [`Replicator`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<K> {
    /// Send a message to a node.
    Send(NodeName, Message),
    /// Store the bytes at the index, and then input [`Input::Persisted`].
    Persist(u64, Vec<u8>),
    /// Delete what is stored below this index.
    Discard(u64),
    /// The request with this identifier has finished.
    Done(u64, Result<(), ReplicatorError>),
    /// The state of this key has changed.
    Changed(K),
    /// Data could not be exchanged with a node or stored, for this reason.
    Error(String),
}

/// The counters of a [`Replicator`] since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The local updates that were applied.
    pub updates: u64,
    /// The requests that timed out.
    pub timeouts: u64,
    /// The whole values that were sent to peers that deltas could not bring up to date.
    pub full_states_sent: u64,
    /// The occurrences of [`Output::Error`].
    pub errors: u64,
    /// The replicas whose metadata was pruned, counted once per key.
    pub pruned: u64,
    /// The times that this node took a new identity because the others had removed it.
    pub rejoins: u64,
}

/// A value and its replication metadata.
#[derive(Default)]
pub(super) struct Entry<T> {
    pub(super) value: T,
    pub(super) pruned: Pruned,
    /// The log position of the last change.
    pub(super) changed_at: u64,
}

impl<T: Value> Entry<T> {
    pub(super) fn content<K>(&self, key: K, value: T) -> Content<K, T> {
        let pruned = (!self.pruned.is_empty()).then(|| self.pruned.clone());
        Content::Value(key, value, pruned)
    }
}

/// The state machine that replicates a map from keys `K` to CRDTs `T`. See the [module](super).
pub struct Replicator<K, T> {
    pub(super) config: ReplicatorConfig,
    pub(super) codec: Codec<K, T>,
    pub(super) replica: CrdtReplicaId,
    /// The wall-clock time at which the machine's clock was zero.
    pub(super) boot_millis: u64,
    pub(super) now: Duration,
    pub(super) entries: BTreeMap<K, Entry<T>>,
    pub(super) roster: Roster,
    /// The nodes of which every quorum contains a majority, unless there are none.
    pub(super) voters: BTreeSet<NodeName>,
    pub(super) log: DeltaLog,
    /// The other nodes that are reachable.
    pub(super) members: BTreeSet<NodeName>,
    pub(super) peers: BTreeMap<NodeName, Peer<K>>,
    pub(super) last_transfer: u64,
    pub(super) last_sync: u64,
    /// The requests in progress, oldest first.
    pub(super) requests: VecDeque<Request>,
    pub(super) disk: Persistence<K>,
    pub(super) pruning: Option<PruningRound>,
    pub(super) next_pruning: Duration,
    next_tick: Duration,
    /// Whether there was an input since the last batch of outputs.
    needs_flush: bool,
    pub(super) outputs: VecDeque<Output<K>>,
    pub(super) stats: Stats,
}

impl<K: Clone + Ord, T: Value> Replicator<K, T> {
    /// Creates an empty replicator. `replica` must differ from that of every earlier generation,
    /// even with durable state. `boot_millis` is the Unix time at which the machine's clock is
    /// zero.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError`] if a field of `config` is out of range.
    pub fn new(
        replica: CrdtReplicaId,
        boot_millis: u64,
        config: ReplicatorConfig,
        codec: Codec<K, T>,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let initial = config
            .initial_nodes
            .iter()
            .map(|node| (node.clone(), Generation::default()));
        let roster = Roster(initial.collect());

        let mut replicator = Self {
            next_pruning: config.prune_after / 2,
            voters: config.initial_nodes.iter().cloned().collect(),
            config,
            codec,
            replica,
            boot_millis,
            now: Duration::ZERO,
            entries: BTreeMap::new(),
            roster,
            log: DeltaLog::default(),
            members: BTreeSet::new(),
            peers: BTreeMap::new(),
            last_transfer: 0,
            last_sync: 0,
            requests: VecDeque::new(),
            disk: Persistence::default(),
            pruning: None,
            next_tick: Duration::ZERO,
            needs_flush: false,
            outputs: VecDeque::new(),
            stats: Stats::default(),
        };

        replicator.announce();
        Ok(replicator)
    }

    /// Returns this node's state of `key`, or `None` if no update has changed it.
    pub fn get(&self, key: &K) -> Option<&T> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    /// Returns the keys in ascending order.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.entries.keys()
    }

    /// Returns the nodes that count toward quorums, including this one.
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<&NodeName> {
        self.roster.active().chain(&self.members).collect()
    }

    /// Returns the nodes that count toward quorums but are not reachable.
    pub fn unreachable_nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.roster
            .active()
            .filter(|node| *node != self.replica.node() && !self.members.contains(node))
    }

    /// Returns the counters.
    #[must_use]
    pub const fn stats(&self) -> Stats {
        self.stats
    }

    pub(super) const fn unix_millis(&self) -> u64 {
        self.boot_millis.saturating_add(self.now.as_millis() as u64)
    }

    pub(super) fn report(&mut self, error: String) {
        self.stats.errors += 1;
        self.outputs.push_back(Output::Error(error));
    }

    /// Merges a record, and logs it if it changed the state. `origin` is the session that sent it.
    pub(super) fn merge(&mut self, content: Content<K, T>, bytes: Bytes, origin: Option<u64>) {
        match content {
            Content::Roster(roster) => self.merge_roster(&roster, bytes, origin),
            Content::Value(key, mut value, pruned) => {
                let pruned = pruned.unwrap_or_default();
                let is_new = !self.entries.contains_key(&key);
                let has_pruned = self.prune_key(&key, &pruned);

                let entry = self.entries.entry(key.clone()).or_default();
                if entry.pruned != pruned {
                    value.prune(&entry.pruned);
                }

                let is_changed = entry.value.merge(&value);
                if has_pruned {
                    self.log_pruned(&key);
                } else if is_changed {
                    self.log_change(&key, bytes, origin);
                } else if is_new {
                    // An empty entry is neither replicated nor stored, so other nodes and later
                    // generations would not list its key.
                    self.entries.remove(&key);
                }

                if is_changed || has_pruned {
                    self.outputs.push_back(Output::Changed(key));
                }
            }
        }
    }

    pub(super) fn log_change(&mut self, key: &K, record: Bytes, origin: Option<u64>) {
        self.append(record, origin);
        if let Some(entry) = self.entries.get_mut(key) {
            entry.changed_at = self.log.head();
        }
    }

    pub(super) fn append(&mut self, record: Bytes, origin: Option<u64>) {
        if self.config.is_durable() {
            self.disk.unwritten.push(record.clone());
        }
        self.log.push(record, origin, self.config.max_log_bytes);
    }

    /// Encodes the whole value of `key`.
    pub(super) fn encode_value(&self, key: &K) -> Result<Bytes, String> {
        let entry = &self.entries[key];
        let content = entry.content(key.clone(), entry.value.clone());
        self.codec
            .encode_content(content)
            .map_err(|error| format!("cannot encode a value: {error}"))
    }

    pub(super) fn encode_roster(&self) -> Bytes {
        let content = Content::Roster(self.roster.clone());
        self.codec
            .encode_content(content)
            .expect("a roster consists of strings and integers")
    }
}

impl<K: Clone + Ord, T: Value> Machine for Replicator<K, T> {
    type Input = Input<K, T::Op>;
    type Output = Output<K>;

    fn handle(&mut self, now: Duration, input: Self::Input) {
        self.now = now;
        self.needs_flush = true;

        match input {
            Input::Update {
                id,
                key,
                op,
                consistency,
            } => self.start_update(id, key, op, consistency),
            Input::Read { id, consistency } => self.start_read(id, consistency),
            Input::Members(mut members) => {
                members.remove(self.replica.node());
                self.members = members;
                self.retransmit();
            }
            Input::Voters(voters) => {
                for voter in voters.difference(&self.voters) {
                    self.roster.0.entry(voter.clone()).or_default();
                }
                self.voters = voters;
            }
            Input::Remove(node) => self.remove_node(&node),
            Input::Message(from, message) => self.receive(&from, message),
            Input::Persisted(index) => self.persisted(index),
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.now = now;
        self.needs_flush = true;
        self.expire_requests();

        if now >= self.next_tick {
            self.next_tick = now + self.config.retransmit_interval;
            self.start_pruning();
            self.retransmit();
        }
    }

    fn poll_output(&mut self) -> Option<Output<K>> {
        // Deferred until now, so that consecutive inputs share disk writes and transfers.
        if self.needs_flush {
            self.needs_flush = false;
            self.finish_pruning();
            self.start_write();
            self.finish_requests();
            self.flush_streams();
        }

        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let deadline = self.requests.front().map(|request| request.deadline);
        Some(deadline.map_or(self.next_tick, |at| at.min(self.next_tick)))
    }
}

impl<K, T> fmt::Debug for Replicator<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicator")
            .field("replica", &self.replica)
            .field("keys", &self.entries.len())
            .field("roster", &self.roster)
            .finish_non_exhaustive()
    }
}
