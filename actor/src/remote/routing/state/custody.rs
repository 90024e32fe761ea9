//! [`Custody`]: the states of one shard that are between two instances.

use std::any::Any;
use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use greenroom_resilience::logging;
use tokio::time::{Instant, sleep};

use super::arrival::Windows;
use super::loss_log::{Loss, LossLog, Stamp};
use super::protocol::{Claim, MAX_KEYS, Page};
use super::state_type::{AnyState, StateType};
use super::watchers::POLL_TIMEOUT;
use crate::failure::{catch_panic, suppress_panic};
use crate::keyed::unescape_key;
use crate::lost_work;
use crate::refs::Reply;
use crate::remote::routing::router::{Router, ShardOwner};
use crate::sync::Mutex;
use crate::tree::{CellHeader, flag};

/// The interval at which an actor is activated again, until it has taken its state.
const RESUME_INTERVAL: Duration = Duration::from_millis(100);

/// The states of one actor type on this node.
pub(in crate::remote::routing) struct States {
    pub(super) state_type: StateType,
    pub(super) windows: Windows,
    /// No other lock is taken under these, and no state or reply is dropped.
    shards: Box<[Mutex<Custody>]>,
}

impl States {
    pub(in crate::remote::routing) fn new(state_type: StateType, shard_count: u32) -> Self {
        Self {
            state_type,
            windows: Windows::default(),
            shards: (0..shard_count).map(|_| Mutex::default()).collect(),
        }
    }
}

/// What moves with a shard.
#[derive(Default)]
pub(super) struct Cargo {
    pub(super) states: BTreeMap<String, AnyState>,
    pub(super) losses: LossLog,
}

#[derive(Default)]
enum Custody {
    #[default]
    None,
    /// This node owns the shard in this epoch, and waits for its states.
    Arriving(u64),
    Hosted(Hosted),
    Released(Released),
}

struct Hosted {
    epoch: u64,
    cargo: Cargo,
    polls: Vec<PendingPoll>,
}

/// A node that waits for the next loss.
struct PendingPoll {
    after: Stamp,
    reply: Reply<Option<Vec<Loss>>>,
    received_at: Instant,
}

struct Released {
    epoch: u64,
    cargo: Cargo,
    /// The first later epoch of which this node has learned. No other may have the cargo.
    successor: Option<u64>,
}

impl Released {
    /// Notes that `epoch` exists, and returns whether the cargo is for it.
    fn is_for(&mut self, epoch: u64) -> bool {
        epoch > self.epoch && *self.successor.get_or_insert(epoch) == epoch
    }
}

impl Router {
    /// Calls `f` with the custody of `shard`, if the actors take their state along.
    fn with_custody<T>(&self, shard: u32, f: impl FnOnce(&mut Custody) -> Option<T>) -> Option<T> {
        f(&mut self.states.as_ref()?.shards.get(shard as usize)?.lock())
    }

    fn with_hosted<T>(&self, shard: u32, f: impl FnOnce(&mut Hosted) -> Option<T>) -> Option<T> {
        self.with_custody(shard, |custody| match custody {
            Custody::Hosted(hosted) => f(hosted),
            _ => None,
        })
    }

    fn with_claimed<T>(&self, claim: Claim, f: impl FnOnce(&mut Cargo) -> Option<T>) -> Option<T> {
        self.with_custody(claim.shard, |custody| {
            let Custody::Released(released) = custody else {
                return None;
            };

            // Without a lease, this node may have missed an epoch.
            let is_granted = self.has_lease() && released.is_for(claim.epoch);
            is_granted.then(|| f(&mut released.cargo))?
        })
    }

    /// Ends the custody of `shard` if `condition` holds for it.
    fn end_custody_if(&self, shard: u32, condition: impl FnOnce(&Custody) -> bool) {
        let ended = self.with_custody(shard, |custody| condition(custody).then(|| take(custody)));
        if let Some(ended) = ended {
            self.discard(shard, ended);
        }
    }

    fn discard(&self, shard: u32, custody: Custody) {
        // Without a successor, this node was the last host, whose actors stop like local ones.
        if let Custody::Released(released) = &custody
            && released.successor.is_some()
            && !released.cargo.states.is_empty()
        {
            logging::warn!(
                actor_type = self.name(),
                shard,
                actors = released.cargo.states.len(),
                "the states of sharded actors are lost, because the next owner of their shard \
                 did not fetch them in time"
            );
            for key in released.cargo.states.keys() {
                self.report_to_shutdown(key);
            }
        }

        suppress_panic(move || drop(custody));
    }

    fn report_to_shutdown(&self, key: &str) {
        let loss = lost_work::Loss::FailedHook("handoff");
        self.environment().losses.record(&|| self.path(key), loss);
    }

    /// Makes the states of this type available to other nodes.
    pub(in crate::remote::routing) fn publish_states(self: &Arc<Self>) {
        if let Some(states) = &self.states {
            (states.state_type.publish)(self);
        }
    }

    /// Follows a change of the owner of `shard`.
    pub(in crate::remote::routing) fn transfer_states(
        self: &Arc<Self>,
        shard: u32,
        previous: Option<ShardOwner>,
        owner: &ShardOwner,
    ) {
        let claim = Claim {
            shard,
            epoch: owner.epoch,
        };
        let is_successor = self.with_claimed(claim, |_| Some(())).is_some();
        if is_successor && !owner.is_local {
            return self.expire_later(claim);
        }

        let next = if owner.is_local {
            Custody::Arriving(owner.epoch)
        } else {
            Custody::None
        };
        let Some(ended) = self.with_custody(shard, |custody| Some(replace(custody, next))) else {
            return;
        };

        match ended {
            Custody::Released(released) if is_successor => self.admit(claim, released.cargo),
            ended => {
                self.discard(shard, ended);
                if owner.is_local {
                    let previous = previous.map(|previous| previous.node);
                    self.spawn(Box::pin(Arc::clone(self).fetch_states(claim, previous)));
                }
            }
        }
    }

    /// Drops the states for `claim` once their next owner must have given up.
    fn expire_later(self: &Arc<Self>, claim: Claim) {
        let router = Arc::downgrade(self);
        let limit = self.transfer_timeout().saturating_add(self.patience());
        self.spawn(Box::pin(async move {
            sleep(limit).await;
            if let Some(router) = router.upgrade() {
                router.close_transfer(claim, &[]);
            }
        }));
    }

    /// Ends the wait of a shard for its states, and lets its messages through.
    pub(super) fn admit(self: &Arc<Self>, claim: Claim, cargo: Cargo) {
        let mut arrived = Custody::Hosted(Hosted {
            epoch: claim.epoch,
            cargo,
            polls: Vec::new(),
        });
        self.with_custody(claim.shard, |custody| {
            let is_awaited = matches!(custody, Custody::Arriving(epoch) if *epoch == claim.epoch);
            is_awaited.then(|| std::mem::swap(custody, &mut arrived))
        });
        self.discard(claim.shard, arrived);

        let mut shard = self.shards[claim.shard as usize].lock();
        if let Some(host) = shard.host_in(claim.epoch) {
            host.awaits_states = false;
        }
        shard.wake_pump(self);
        drop(shard);

        self.resume_actors(claim.shard);
    }

    /// Starts the actors whose states wait in `shard`, unless it is moving. They do not wait for a
    /// message, because they may have timers to set and actors to watch.
    pub(in crate::remote::routing) fn resume_actors(self: &Arc<Self>, shard: u32) {
        if self.keys_to_resume(shard).is_empty() {
            return;
        }

        let router = Arc::clone(self);
        self.spawn(Box::pin(async move {
            // The lease may have expired, or the previous actor of a key may still be terminating.
            while let keys = router.keys_to_resume(shard)
                && !keys.is_empty()
            {
                for key in keys {
                    router.activate(shard, &key);
                }
                sleep(RESUME_INTERVAL).await;
            }
        }));
    }

    fn keys_to_resume(&self, shard: u32) -> Vec<String> {
        let is_moving = self.shards[shard as usize].lock().route.is_moving;
        if is_moving || self.is_stopping() {
            return Vec::new();
        }

        let keys = |hosted: &mut Hosted| Some(hosted.cargo.states.keys().cloned().collect());
        self.with_hosted(shard, keys).unwrap_or_default()
    }

    fn activate(&self, number: u32, key: &str) {
        // The lock keeps a handoff from starting, and overlooking the new actor.
        let shard = self.shards[number as usize].lock();
        let host = shard.host.as_ref();
        let is_open = host.is_some_and(|host| host.handoff.is_none() && !host.awaits_states);
        if !is_open || !self.has_lease() {
            return;
        }

        // The reference keeps the actor from being removed as unused.
        let actor = (self.messages.get_local)(key);
        if let Some(cell) = self.cell(key) {
            cell.header().set_flags(flag::ACTIVATE);
            cell.wake();
        }

        drop(shard);
        if actor.is_err() {
            self.lose_state(key);
        }
    }

    /// Keeps the states of a shard that this node has released for its next owner.
    pub(in crate::remote::routing) fn release_states(&self, shard: u32, epoch: u64) {
        let polls = self.with_custody(shard, |custody| {
            let Custody::Hosted(hosted) = custody else {
                return None;
            };

            if hosted.epoch != epoch {
                return None;
            }

            let polls = take(&mut hosted.polls);
            *custody = Custody::Released(Released {
                epoch,
                cargo: take(&mut hosted.cargo),
                successor: None,
            });
            Some(polls)
        });

        for poll in polls.into_iter().flatten() {
            poll.reply.send(None);
        }
    }

    /// Drops the states that wait for another owner, because the lease has expired.
    pub(in crate::remote::routing) fn drop_released_states(&self) {
        for shard in 0..self.config.shard_count {
            self.end_custody_if(shard, |custody| matches!(custody, Custody::Released(_)));
        }
    }

    pub(in crate::remote::routing) fn drop_all_states(&self) {
        for shard in 0..self.config.shard_count {
            self.end_custody_if(shard, |_| true);
        }
    }

    /// Returns whether states are on their way to or from this node.
    pub(in crate::remote::routing) fn is_transferring(&self) -> bool {
        let is_busy = |custody: &Mutex<Custody>| match &*custody.lock() {
            Custody::Arriving(_) => true,
            Custody::Released(released) => released.successor.is_some(),
            Custody::None | Custody::Hosted(_) => false,
        };

        let states = self.states.as_ref();
        states.is_some_and(|states| states.shards.iter().any(is_busy))
    }

    pub(super) fn list_states(&self, claim: Claim, after: Option<&str>) -> Option<Page> {
        self.with_claimed(claim, |cargo| {
            let start = after.map_or(Bound::Unbounded, Bound::Excluded);
            let mut remaining = cargo.states.range::<str, _>((start, Bound::Unbounded));
            let listed = remaining.by_ref().take(MAX_KEYS);

            Some(Page {
                keys: listed.map(|(key, _)| key.clone()).collect(),
                is_last: remaining.next().is_none(),
                losses: match after {
                    None => cargo.losses.after(None, Instant::now()),
                    Some(_) => Vec::new(),
                },
            })
        })
    }

    pub(super) fn take_state(&self, claim: Claim, key: &str) -> Option<AnyState> {
        self.with_claimed(claim, |cargo| cargo.states.remove(key))
    }

    pub(super) fn close_transfer(&self, claim: Claim, lost: &[String]) {
        // Reported first, because the end of the custody lets a shutdown go on.
        if self.with_claimed(claim, |_| Some(())).is_some() {
            for key in lost {
                self.report_to_shutdown(key);
            }
        }

        self.end_custody_if(claim.shard, |custody| match custody {
            Custody::Released(released) => released.successor == Some(claim.epoch),
            _ => false,
        });
    }

    /// Replies with the losses of `shard` after `after`, as soon as there are any.
    pub(super) fn poll_losses(&self, shard: u32, after: Stamp, reply: Reply<Option<Vec<Loss>>>) {
        let now = Instant::now();
        let mut poll = Some(PendingPoll {
            after,
            reply,
            received_at: now,
        });

        self.with_hosted(shard, |hosted| {
            poll.take().map(|poll| hosted.polls.push(poll))
        });
        match poll {
            Some(refused) => refused.reply.send(None),
            None => self.answer_polls(shard),
        }
    }

    /// Answers the polls for which there are losses, and those whose callers have given up.
    fn answer_polls(&self, shard: u32) {
        let now = Instant::now();
        let answers = self.with_hosted(shard, |hosted| {
            let mut answers = Vec::new();
            for poll in take(&mut hosted.polls) {
                let losses = hosted.cargo.losses.after(Some(poll.after), now);
                if losses.is_empty() && now - poll.received_at < POLL_TIMEOUT {
                    hosted.polls.push(poll);
                } else {
                    answers.push((poll.reply, losses));
                }
            }
            Some(answers)
        });

        for (reply, losses) in answers.into_iter().flatten() {
            reply.send(Some(losses));
        }
    }

    /// Gives a new instance the state that waits for it, if any.
    pub(in crate::remote::routing) fn restore_state(
        &self,
        actor: &CellHeader,
        instance: &mut dyn Any,
    ) {
        let key = unescape_key(&actor.name);
        let state = self.with_hosted(self.shard_of(&key), |hosted| {
            // A killed actor may belong to an earlier epoch.
            let is_current = !actor.has_flag(flag::KILL);
            is_current.then(|| hosted.cargo.states.remove(&*key))?
        });

        if let (Some(states), Some(state)) = (&self.states, state) {
            (states.state_type.restore)(instance, state);
        }
    }

    /// Keeps the state of an instance that has stopped for a move.
    pub(in crate::remote::routing) fn save_state(
        self: &Arc<Self>,
        actor: &CellHeader,
        instance: &mut dyn Any,
    ) {
        let Some(states) = &self.states else { return };
        let key = unescape_key(&actor.name);
        let shard = self.shard_of(&key);

        let mut state = catch_panic(|| (states.state_type.save)(instance))
            .inspect_err(|failure| {
                logging::error!(
                    actor = %actor.path(), failure = format_args!("{failure:#}"),
                    "actor's `handoff` hook failed"
                );
            })
            .ok();

        // Checked under the lock, because a node kills its actors before it gets a new epoch.
        let replaced = self.with_hosted(shard, |hosted| {
            let state = state.take_if(|_| !actor.has_flag(flag::KILL))?;
            Some(hosted.cargo.states.insert(key.to_string(), state))
        });

        if let Some(replaced) = replaced {
            debug_assert!(replaced.is_none(), "the instance took the previous state");
            // The move may have been withdrawn while the instance was stopping.
            self.resume_actors(shard);
        } else {
            suppress_panic(move || drop(state));
            self.report_to_shutdown(&key);
            self.lose_state(&key);
        }
    }

    /// Records that the actor `key` has no state any more, and tells its watchers.
    pub(in crate::remote::routing) fn lose_state(&self, key: &str) {
        let shard = self.shard_of(key);
        let unused = self.with_hosted(shard, |hosted| {
            let cargo = &mut hosted.cargo;
            let now = Instant::now();
            cargo.losses.record(hosted.epoch, key.to_owned(), now);
            cargo.states.remove(key)
        });

        suppress_panic(move || drop(unused));
        self.answer_polls(shard);
    }
}
