//! [`CacheNode`]: the state machine of one node of a distributed cache.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{Machine, Timers};

use super::config::DistributedCacheConfig;
use super::invalidation::{InvalidationLog, Peer};
use super::message::{Body, Input, LoadError, Message, Output};
use super::placement::Placement;
use super::store::{Entry, Store};
use crate::config_error::ConfigError;

/// The most callers that wait for loads on one node. It bounds their memory to tens of megabytes.
const MAX_WAITERS: usize = 100_000;

/// The most leases that a node holds for other nodes. Further values are not replicated to it.
const MAX_LEASES: usize = 65_536;

/// The counters of a [`CacheNode`] since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Loads that were started.
    pub loads: u64,
    /// Loads that produced no value.
    pub failed_loads: u64,
    /// Gets that joined a load in progress.
    pub coalesced: u64,
    /// Gets that were refused with [`LoadError::Overloaded`].
    pub refused: u64,
    /// Loaded or replicated values that were not stored, because their lease had ended.
    pub discarded: u64,
    /// Invalidations that started on this node.
    pub invalidations: u64,
    /// Those of them that a host did not confirm in time.
    pub unconfirmed_invalidations: u64,
    /// The number of times that the store was cleared because of missed invalidations.
    pub clears: u64,
}

/// A load on this node, which is also the local lease on its key.
struct Load<N, G> {
    key: String,
    expires_at: Duration,
    waiters: Vec<G>,
    /// The other owners whose lease the load still waits for. Empty once it has begun.
    awaited: Vec<N>,
    tokens: Vec<(N, u64)>,
}

/// The permission for another node to store a value on this one.
struct Lease {
    token: u64,
    granted_at: Duration,
}

struct PendingInvalidation<N, I> {
    sequence: u64,
    deadline: Duration,
    peers: Vec<N>,
    /// The hosts that were lost already, for which it does not wait.
    lost: Vec<N>,
    caller: I,
}

/// The state machine of one node of a [distributed cache](super). `N` identifies a node, and `G`
/// and `I` identify the caller of a get and of an invalidation.
pub struct CacheNode<N, S: Store, G, I> {
    id: N,
    /// The random ID of this generation. It does not order generations.
    generation: u64,
    config: DistributedCacheConfig,
    store: S,
    members: BTreeSet<N>,
    peers: BTreeMap<N, Peer>,
    placement: Arc<Placement<N>>,
    /// The last load ID or lease token. It starts at `generation`, so that generations do not share
    /// any.
    last_id: u64,
    loads: BTreeMap<u64, Load<N, G>>,
    /// For each key, the load that callers may join and whose value may be stored.
    current_loads: BTreeMap<String, u64>,
    waiter_count: usize,
    /// When each load stops waiting for leases.
    lease_timers: Timers<u64>,
    leases: BTreeMap<String, Lease>,
    log: InvalidationLog,
    pending: VecDeque<PendingInvalidation<N, I>>,
    next_heartbeat: Duration,
    stats: Stats,
    outputs: VecDeque<Output<N, S::Value, G, I>>,
}

impl<N: Ord + Hash + Clone, S: Store, G, I> CacheNode<N, S, G, I> {
    /// Creates the node `id` with an empty `store`. `generation` must be a random ID that differs
    /// after each restart. It is only compared for equality, so it need not increase.
    ///
    /// # Errors
    ///
    /// Returns an error if `config` is invalid.
    pub fn new(
        id: N,
        generation: u64,
        config: DistributedCacheConfig,
        store: S,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            placement: Arc::new(Placement::new(vec![id.clone()], &config)),
            id,
            generation,
            config,
            store,
            members: BTreeSet::new(),
            peers: BTreeMap::new(),
            last_id: generation,
            loads: BTreeMap::new(),
            current_loads: BTreeMap::new(),
            waiter_count: 0,
            lease_timers: Timers::new(),
            leases: BTreeMap::new(),
            log: InvalidationLog::default(),
            pending: VecDeque::new(),
            next_heartbeat: Duration::ZERO,
            stats: Stats::default(),
            outputs: VecDeque::new(),
        })
    }

    /// Returns the values that this node holds.
    pub const fn store(&self) -> &S {
        &self.store
    }

    /// Returns this node's current view of the owners.
    pub const fn placement(&self) -> &Arc<Placement<N>> {
        &self.placement
    }

    /// Returns the counters of this node.
    pub const fn stats(&self) -> Stats {
        self.stats
    }

    fn send(&mut self, to: N, body: Body<S::Value>) {
        let generation = self.generation;
        self.outputs
            .push_back(Output::Send(to, Message { generation, body }));
    }

    const fn next_id(&mut self) -> u64 {
        self.last_id = self.last_id.wrapping_add(1);
        self.last_id
    }

    fn get(&mut self, now: Duration, key: String, caller: G) {
        if let Some(value) = self.store.get(now, &key) {
            self.outputs.push_back(Output::Respond(caller, Ok(value)));
            return;
        }

        // The value of a load that began more than one TTL ago is too old for a new caller.
        let is_full = self.loads.len() >= self.config.max_loads;
        let current = self
            .current_loads
            .get(&key)
            .and_then(|id| self.loads.get_mut(id))
            .filter(|load| now < load.expires_at);

        if self.waiter_count >= MAX_WAITERS || (is_full && current.is_none()) {
            self.stats.refused += 1;
            let refusal = Output::Respond(caller, Err(LoadError::Overloaded));
            self.outputs.push_back(refusal);
            return;
        }

        self.waiter_count += 1;
        if let Some(load) = current {
            self.stats.coalesced += 1;
            load.waiters.push(caller);
            return;
        }

        let id = self.next_id();
        let awaited: Vec<_> = self
            .placement
            .owners(&key)
            .filter(|node| **node != self.id)
            .cloned()
            .collect();
        for owner in &awaited {
            let key = key.clone();
            self.send(owner.clone(), Body::RequestLease { key, load: id });
        }

        let is_ready = awaited.is_empty();
        self.current_loads.insert(key.clone(), id);
        let load = Load {
            key,
            expires_at: now + self.config.ttl,
            waiters: vec![caller],
            awaited,
            tokens: Vec::new(),
        };
        self.loads.insert(id, load);

        if is_ready {
            self.begin_load(id);
        } else {
            self.lease_timers.set(id, now + self.config.lease_wait());
        }
    }

    fn begin_load(&mut self, id: u64) {
        self.lease_timers.cancel(&id);
        if let Some(load) = self.loads.get_mut(&id) {
            // A later lease could have been granted after an invalidation that this load precedes.
            load.awaited.clear();
            self.stats.loads += 1;
            self.outputs.push_back(Output::Load(id, load.key.clone()));
        }
    }

    fn finish_load(&mut self, id: u64, result: &Result<S::Value, LoadError>) {
        let Some(load) = self.loads.remove(&id) else {
            return;
        };

        let is_current = self.current_loads.get(&load.key) == Some(&id);
        if is_current {
            self.current_loads.remove(&load.key);
        }

        match result {
            Ok(value) if is_current => {
                for (owner, token) in load.tokens {
                    let key = load.key.clone();
                    let value = value.clone();
                    self.send(owner, Body::Replicate { key, token, value });
                }

                let value = value.clone();
                let expires_at = load.expires_at;
                self.store.insert(load.key, Entry { value, expires_at });
            }
            Ok(_) => self.stats.discarded += 1,
            Err(_) => self.stats.failed_loads += 1,
        }

        self.waiter_count -= load.waiters.len();
        for caller in load.waiters {
            self.outputs
                .push_back(Output::Respond(caller, result.clone()));
        }
    }

    /// Removes the value of `key`, and revokes the leases of the loads that may have read it.
    fn remove(&mut self, key: &str) {
        self.store.remove(key);
        self.current_loads.remove(key);
        self.leases.remove(key);
    }

    fn invalidate(&mut self, now: Duration, key: String, caller: I) {
        self.remove(&key);
        self.stats.invalidations += 1;
        self.log.push(key, self.config.retained_invalidations);

        let peers: Vec<_> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.live_since.is_some())
            .map(|(node, _)| node.clone())
            .collect();
        for node in &peers {
            self.send_invalidations(node);
        }

        let lost = self.peers.iter().filter(|(_, peer)| peer.is_lost);
        self.pending.push_back(PendingInvalidation {
            sequence: self.log.last(),
            deadline: now + self.config.invalidation_timeout(),
            peers,
            lost: lost.map(|(node, _)| node.clone()).collect(),
            caller,
        });

        self.complete_invalidations(now);
    }

    fn send_invalidations(&mut self, to: &N) {
        let peer = self.peers.get_mut(to);
        if let Some(batch) = peer.and_then(|peer| peer.next_batch(&self.log)) {
            self.send(to.clone(), batch);
        }
    }

    fn complete_invalidations(&mut self, now: Duration) {
        let has_confirmed = |node: &N, sequence| {
            let peer = self.peers.get(node);
            peer.is_some_and(|peer| peer.confirmed >= sequence)
        };
        let is_finished = |pending: &mut PendingInvalidation<N, I>| {
            let mut peers = pending.peers.iter();
            pending.deadline <= now || peers.all(|node| has_confirmed(node, pending.sequence))
        };

        while let Some(pending) = self.pending.pop_front_if(is_finished) {
            let peers = pending.peers.into_iter().chain(pending.lost);
            let (confirmed, unconfirmed): (Vec<_>, Vec<_>) =
                peers.partition(|node| has_confirmed(node, pending.sequence));
            if !unconfirmed.is_empty() {
                self.stats.unconfirmed_invalidations += 1;
            }

            self.outputs.push_back(Output::Invalidated {
                caller: pending.caller,
                confirmed,
                unconfirmed,
            });
        }
    }

    fn receive(&mut self, now: Duration, from: N, message: Message<S::Value>) {
        let Message { generation, body } = message;

        let peer = self.peers.entry(from.clone()).or_default();
        let is_new = peer.generation != generation;
        if is_new {
            let live_since = peer.live_since.map(|_| self.log.last());
            *peer = Peer {
                generation,
                live_since,
                ..Peer::default()
            };
        }
        peer.heard_at = now;

        match body {
            Body::Heartbeat(applied) => {
                if let Some((_, applied)) = applied.filter(|(id, _)| *id == self.generation) {
                    peer.confirmed = peer.confirmed.max(applied.min(self.log.last()));
                }

                // A peer that has not heard from this generation learns of it without waiting.
                if applied.is_none_or(|(id, _)| id != self.generation) || is_new {
                    self.send_heartbeat(from.clone());
                }

                self.update_hosts(now);
                self.send_invalidations(&from);
                self.complete_invalidations(now);
            }
            Body::Invalidate { after, keys } => {
                let applied = peer.applied;
                peer.applied = applied.max(after.saturating_add(keys.len() as u64));

                match applied.checked_sub(after) {
                    Some(known) => {
                        for key in keys.iter().skip(known as usize) {
                            self.remove(key);
                        }
                    }
                    // The invalidations between `applied` and `after` are missing.
                    None => self.clear(),
                }

                self.send_heartbeat(from);
            }
            Body::RequestLease { key, load } if self.leases.len() < MAX_LEASES => {
                let token = self.next_id();
                let granted_at = now;
                self.leases.insert(key, Lease { token, granted_at });
                self.send(from, Body::GrantLease { load, token });
            }
            Body::RequestLease { .. } => {}
            Body::GrantLease { load, token } => self.accept_lease(from, load, token),
            Body::Replicate { key, token, value } => match self.leases.get(&key) {
                Some(lease) if lease.token == token => {
                    let expires_at = lease.granted_at + self.config.ttl;
                    self.leases.remove(&key);
                    self.store.insert(key, Entry { value, expires_at });
                }
                _ => self.stats.discarded += 1,
            },
        }
    }

    fn accept_lease(&mut self, from: N, id: u64, token: u64) {
        if let Some(load) = self.loads.get_mut(&id)
            && load.awaited.contains(&from)
        {
            load.awaited.retain(|owner| *owner != from);
            load.tokens.push((from, token));
            if load.awaited.is_empty() {
                self.begin_load(id);
            }
        }
    }

    /// Invalidates every key, because the keys of some missed invalidations are unknown.
    fn clear(&mut self) {
        self.stats.clears += 1;
        self.store.clear();
        self.current_loads.clear();
        self.leases.clear();
    }

    fn send_heartbeat(&mut self, to: N) {
        let applied = self
            .peers
            .get(&to)
            .map(|peer| (peer.generation, peer.applied));
        self.send(to, Body::Heartbeat(applied));
    }

    fn update_hosts(&mut self, now: Duration) {
        for (node, peer) in &mut self.peers {
            let is_heard = now < peer.heard_at + self.config.host_timeout();
            let since = peer.live_since.unwrap_or_else(|| self.log.last());
            let is_live = is_heard && self.members.contains(node);
            peer.is_lost = !is_live && (peer.is_lost || peer.live_since.is_some());
            peer.live_since = is_live.then_some(since);
        }

        let hosts = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.is_host())
            .map(|(node, _)| node);
        let known = self
            .placement
            .hosts()
            .iter()
            .filter(|node| **node != self.id);
        if !hosts.clone().eq(known) {
            let mut hosts: Vec<_> = hosts.chain([&self.id]).cloned().collect();
            hosts.sort();
            self.placement = Arc::new(Placement::new(hosts, &self.config));

            let placement = Arc::clone(&self.placement);
            self.outputs.push_back(Output::Placement(placement));
        }
    }

    fn heartbeat(&mut self, now: Duration) {
        self.next_heartbeat = now + self.config.heartbeat_interval;

        // A peer that returns after it was forgotten may cause a clear. By then, every value that
        // it could have invalidated has expired.
        let retention = self.config.ttl + self.config.host_timeout();
        self.peers.retain(|_, peer| now < peer.heard_at + retention);

        let lifetime = self.config.request_timeout();
        self.leases
            .retain(|_, lease| now < lease.granted_at + lifetime);

        self.update_hosts(now);

        // A batch that is still unconfirmed counts as lost, so that it is sent again.
        for peer in self.peers.values_mut() {
            peer.sent = peer.confirmed;
        }

        for member in self.members.clone() {
            self.send_invalidations(&member);
            self.send_heartbeat(member);
        }
    }
}

impl<N: Ord + Hash + Clone, S: Store, G, I> Machine for CacheNode<N, S, G, I> {
    type Input = Input<N, S::Value, G, I>;
    type Output = Output<N, S::Value, G, I>;

    fn handle(&mut self, now: Duration, input: Self::Input) {
        match input {
            Input::Members(members) => {
                self.members = members;
                self.members.remove(&self.id);
                self.heartbeat(now);
            }
            Input::Left(node) => {
                self.members.remove(&node);
                self.update_hosts(now);
                if let Some(peer) = self.peers.get_mut(&node) {
                    peer.is_lost = false;
                }
            }
            Input::Message(from, message) => self.receive(now, from, message),
            Input::Get(key, caller) => self.get(now, key, caller),
            Input::Invalidate(key, caller) => self.invalidate(now, key, caller),
            Input::Loaded(id, result) => self.finish_load(id, &result),
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some(id) = self.lease_timers.pop_expired(now) {
            self.begin_load(id);
        }

        self.complete_invalidations(now);
        if self.next_heartbeat <= now {
            self.heartbeat(now);
        }
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let invalidation = self.pending.front().map(|pending| pending.deadline);
        let deadlines = [self.lease_timers.next_deadline(), invalidation]
            .into_iter()
            .flatten();
        Some(deadlines.fold(self.next_heartbeat, Duration::min))
    }
}

impl<N: fmt::Debug, S: Store, G, I> fmt::Debug for CacheNode<N, S, G, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CacheNode")
            .field("id", &self.id)
            .field("peers", &self.peers)
            .field("stats", &self.stats)
            .finish_non_exhaustive()
    }
}
