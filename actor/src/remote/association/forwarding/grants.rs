//! [`Grants`]: the secrets with which peers prove that they were given an actor of this node.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{array, mem};

use aws_lc_rs::hmac;
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::refs::{AnyActor, WatcherId};
use crate::remote::association::any_ref::{AnyRef, Exportable};
use crate::remote::association::drop_barrier::DropBarrier;
use crate::remote::association::exports::AnyInboundQueue;
use crate::remote::association::random_seed;
use crate::remote::association::remembered::Remembered;
use crate::sync::Mutex;

/// How long the grants of a peer stay valid after it is gone. What it has forwarded may still wait
/// for a holder's mailbox, or for a connection.
const LINGER: Duration = Duration::from_mins(5);

/// The secret that allows its holder to send messages to one actor.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::remote) enum GrantKey {
    /// Allows all remote messages of the actor.
    Actor([u8; 16]),
    /// Allows the messages of one type.
    OneType([u8; 16]),
}

impl GrantKey {
    /// Derives the key for the message type with `fingerprint`. A forwarder can thus pass on a
    /// narrowed reference without asking the host, and the holder cannot widen it again.
    pub(in crate::remote) fn narrow(self, fingerprint: u64) -> Option<Self> {
        let Self::Actor(secret) = self else {
            return None;
        };

        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        let tag = hmac::sign(&key, &fingerprint.to_be_bytes());
        Some(Self::OneType(array::from_fn(|index| tag.as_ref()[index])))
    }

    /// Returns whether both keys come from the same grant, and allow the type with `fingerprint`.
    pub(in crate::remote) fn matches(self, other: Self, fingerprint: u64) -> bool {
        self == other
            || self.narrow(fingerprint) == Some(other)
            || other.narrow(fingerprint) == Some(self)
    }
}

/// An actor that some peer can reach. Each of its exports keeps it alive.
pub(in crate::remote) struct GrantedActor {
    grants: Weak<Grants>,
    id: WatcherId,
    actor_id: ActorId,
    owner: Weak<dyn AnyActor>,
    /// The number in all export IDs of the actor. It is random, because references with the same
    /// number are equal.
    pub(in crate::remote) number: u64,
    key: GrantKey,
    /// One reference for each message type with which the actor was exported.
    refs: Mutex<Vec<AnyRef>>,
    /// The inbound queues of all peers, including those that have left.
    queues: Mutex<Vec<Weak<dyn AnyInboundQueue>>>,
}

impl GrantedActor {
    /// Returns the key that allows as much as `actor`, a reference to this actor.
    pub(in crate::remote) fn key_for(&self, actor: &dyn Exportable) -> GrantKey {
        // A received reference may have been narrowed before it was sent.
        if actor.narrowed_from().is_none() && actor.remote_target().is_none() {
            return self.key;
        }

        let narrowed = self.key.narrow(actor.fingerprint());
        narrowed.expect("a host has the key for all messages")
    }

    pub(in crate::remote) fn add_queue(&self, queue: &Arc<dyn AnyInboundQueue>) {
        let mut queues = self.queues.lock();
        queues.retain(|queue| queue.strong_count() > 0);
        queues.push(Arc::downgrade(queue));
    }

    /// Keeps clones of `barrier` until the messages that wait for the actor's mailbox are in it.
    pub(super) fn hold_barrier(&self, barrier: &Arc<DropBarrier>) {
        let queues = self.queues.lock().clone();

        // A queue behind a gate may be waiting for the one that this barrier holds back.
        for queue in queues.iter().filter_map(Weak::upgrade) {
            if !queue.is_gated() {
                queue.hold_barrier(barrier);
            }
        }
    }
}

impl Drop for GrantedActor {
    fn drop(&mut self) {
        let Some(grants) = self.grants.upgrade() else {
            return;
        };

        let is_stopped = self.owner.upgrade().is_some_and(|owner| owner.is_stopped());

        let mut state = grants.state.lock();
        state.by_number.remove(&self.number);
        if is_stopped {
            let owner = || Weak::clone(&self.owner);
            state.stopped_numbers.insert(self.id, self.number, owner());
            state
                .stopped_ids
                .insert(self.number, self.actor_id, owner());
        }

        // The actor may have been granted again since the last export was dropped.
        if state.numbers.get(&self.id) == Some(&self.number) {
            state.numbers.remove(&self.id);
        }
    }
}

/// The actors of this node that peers can claim.
pub(in crate::remote) struct Grants {
    environment: Arc<Environment>,
    state: Mutex<State>,
}

struct State {
    /// Used for nothing else, so that no other random value reveals its state.
    rng: ChaCha12Rng,
    by_number: BTreeMap<u64, Weak<GrantedActor>>,
    numbers: BTreeMap<WatcherId, u64>,
    /// An actor that has stopped keeps its number, so that its references stay equal.
    stopped_numbers: Remembered<WatcherId, u64, dyn AnyActor>,
    stopped_ids: Remembered<u64, ActorId, dyn AnyActor>,
    /// The grants of each peer that is gone, oldest first. `None` once this node has left.
    lingering: Option<VecDeque<Vec<Arc<GrantedActor>>>>,
}

impl State {
    fn number_for(&mut self, id: WatcherId) -> u64 {
        let mut earlier = self.stopped_numbers.find(id..=id).map(|(number, _)| number);
        loop {
            // The largest number is that of the directory.
            let number = earlier.take().unwrap_or_else(|| self.rng.next_u64() >> 1);
            if !self.by_number.contains_key(&number) {
                return number;
            }
        }
    }
}

impl Grants {
    pub(super) fn new(environment: &Arc<Environment>) -> Arc<Self> {
        let state = State {
            rng: ChaCha12Rng::from_seed(random_seed(environment)),
            by_number: BTreeMap::new(),
            numbers: BTreeMap::new(),
            stopped_numbers: Remembered::default(),
            stopped_ids: Remembered::default(),
            lingering: Some(VecDeque::new()),
        };

        Arc::new(Self {
            environment: Arc::clone(environment),
            state: Mutex::new(state),
        })
    }

    /// Allows claims for `actor`, for as long as the result is kept.
    pub(super) fn grant(self: &Arc<Self>, actor: &dyn Exportable) -> Arc<GrantedActor> {
        let granted = self.find_or_insert(actor);

        let fingerprint = actor.fingerprint();
        let mut refs = granted.refs.lock();
        if refs
            .iter()
            .all(|known| known.get().fingerprint() != fingerprint)
        {
            refs.push(actor.to_any_ref());
        }
        drop(refs);

        granted
    }

    fn find_or_insert(self: &Arc<Self>, actor: &dyn Exportable) -> Arc<GrantedActor> {
        let port = actor.port();
        let id = WatcherId::new(port.environment(), port.id());
        let owner = Arc::downgrade(&actor.owner());

        let mut state = self.state.lock();
        let known = state.numbers.get(&id);
        if let Some(granted) = known.and_then(|number| state.by_number.get(number)?.upgrade()) {
            return granted;
        }

        let number = state.number_for(id);
        let mut secret = [0; 16];
        state.rng.fill_bytes(&mut secret);

        let granted = Arc::new(GrantedActor {
            grants: Arc::downgrade(self),
            id,
            actor_id: port.id(),
            owner,
            number,
            key: GrantKey::Actor(secret),
            refs: Mutex::default(),
            queues: Mutex::default(),
        });
        state.numbers.insert(id, number);
        state.by_number.insert(number, Arc::downgrade(&granted));
        granted
    }

    /// Returns the actor `number` with the message type `fingerprint`, if `key` allows that.
    pub(in crate::remote) fn redeem(
        &self,
        number: u64,
        fingerprint: u64,
        key: GrantKey,
    ) -> Option<(Arc<GrantedActor>, AnyRef)> {
        let granted = self.state.lock().by_number.get(&number)?.upgrade()?;
        if !granted.key.matches(key, fingerprint) {
            return None;
        }

        let refs = granted.refs.lock().clone();
        let has_type = |actor: &dyn Exportable| actor.fingerprint() == fingerprint;
        let actor = refs.iter().find_map(|actor| actor.find(&has_type))?;
        Some((granted, actor))
    }

    /// Returns the actor `number`, if it has stopped and this node still has a reference to it.
    pub(in crate::remote) fn stopped_actor(&self, number: u64) -> Option<(ActorId, ActorPath)> {
        let state = self.state.lock();
        let granted = state.by_number.get(&number).and_then(Weak::upgrade);
        let remembered = state.stopped_ids.find(number..=number);
        drop(state);

        let granted = granted.map(|granted| (granted.actor_id, Weak::clone(&granted.owner)));
        let (id, owner) = remembered.or(granted)?;
        let owner = owner.upgrade()?;

        // IDs are unique only within a system.
        let is_own = Arc::ptr_eq(owner.environment(), &self.environment);
        (is_own && owner.is_stopped()).then(|| (id, owner.path()))
    }

    /// Keeps the grants of a peer that is gone for [`LINGER`].
    pub(super) fn linger(self: &Arc<Self>, granted: Vec<Arc<GrantedActor>>) {
        let Some(runtime) = self.environment.runtime().filter(|_| !granted.is_empty()) else {
            return;
        };

        let mut state = self.state.lock();
        let Some(lingering) = &mut state.lingering else {
            return;
        };
        lingering.push_back(granted);
        drop(state);

        let grants = Arc::downgrade(self);
        let expire = async move {
            sleep(LINGER).await;

            if let Some(grants) = grants.upgrade() {
                // Dropping a grant takes the lock again.
                let oldest = grants
                    .state
                    .lock()
                    .lingering
                    .as_mut()
                    .map(VecDeque::pop_front);
                drop(oldest);
            }
        };
        self.environment.spawner.spawn(runtime, Box::pin(expire));
    }

    pub(super) fn close(&self) {
        let lingering = mem::take(&mut self.state.lock().lingering);
        drop(lingering);
    }
}
