//! [`StateWatchers`]: tells the watchers on this node when a sharded actor has lost its state.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::endpoint::Endpoint;
use super::loss_log::{Loss, Stamp};
use super::protocol::{StateMsg, endpoint_name};
use crate::refs::{StateLostFn, WatcherId};
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::routing::router::{Router, ShardOwner};
use crate::signal::Signal;
use crate::sync::Mutex;

/// The time after which a poll is repeated, or ends because its shard has no watchers left.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// The delay before the next poll of an owner that is unreachable, or not ready.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The watchers of the actors of one type.
#[derive(Default)]
pub(in crate::remote::routing) struct StateWatchers {
    /// The watchers of each key, by shard. A shard has an entry while a task polls its owner.
    shards: Mutex<BTreeMap<u32, BTreeMap<String, KeyWatchers>>>,
    /// Notified when a shard has a new owner, or the router is closed.
    pub(in crate::remote::routing) owners_changed: Notify,
}

type KeyWatchers = BTreeMap<WatcherId, StateWatcher>;

struct StateWatcher {
    since: Instant,
    notify: StateLostFn,
}

impl Router {
    pub(in crate::remote::routing) fn watch_state(
        self: &Arc<Self>,
        key: &str,
        watcher: WatcherId,
        notify: StateLostFn,
    ) {
        let shard = self.shard_of(key);
        // Read now, because the owner may have changed by the time that a new task runs.
        let owner = self.owner(shard);

        let mut shards = self.state_watchers.shards.lock();
        let is_polled = shards.contains_key(&shard);
        let keys = shards.entry(shard).or_default();

        // A watch that is renewed, as by a restart, still learns of the losses since it began.
        let since = Instant::now();
        let watchers = keys.entry(key.to_owned()).or_default();
        watchers
            .entry(watcher)
            .or_insert(StateWatcher { since, notify });
        drop(shards);

        if !is_polled {
            let after = owner.map(|owner| Stamp::start_of(owner.epoch));
            self.spawn(Box::pin(Arc::clone(self).follow_losses(shard, after)));
        }
    }

    pub(in crate::remote::routing) fn unwatch_state(&self, key: &str, watcher: WatcherId) {
        let mut shards = self.state_watchers.shards.lock();
        if let Some(keys) = shards.get_mut(&self.shard_of(key))
            && let Some(watchers) = keys.get_mut(key)
        {
            watchers.remove(&watcher);
            if watchers.is_empty() {
                keys.remove(key);
            }
        }
    }

    fn owner(&self, shard: u32) -> Option<ShardOwner> {
        self.shards[shard as usize].lock().route.owner.clone()
    }

    /// Reports the losses of `shard` for as long as it has watchers. `seen` is `None` until the
    /// shard has had an owner, whose start is no loss.
    async fn follow_losses(self: Arc<Self>, shard: u32, mut seen: Option<Stamp>) {
        while self.keeps_following(shard) {
            let owner = self.owner(shard);
            let poll = async {
                let Some(owner) = &owner else {
                    return std::future::pending().await;
                };

                let after = *seen.get_or_insert_with(|| Stamp::start_of(owner.epoch));
                self.poll_owner(shard, owner, after).await
            };

            let losses = match select(pin!(self.owner_changed(shard, &owner)), pin!(poll)).await {
                Either::Left(_) => continue,
                Either::Right((losses, _)) => losses,
            };

            match losses {
                Some(losses) => {
                    seen = seen.max(losses.last().map(|loss| loss.stamp));
                    self.notify_watchers(shard, &losses);
                }
                None => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Returns whether `shard` still has watchers, and forgets it otherwise.
    fn keeps_following(&self, shard: u32) -> bool {
        let mut shards = self.state_watchers.shards.lock();
        let is_watched = shards.get(&shard).is_some_and(|keys| !keys.is_empty());
        if is_watched && !self.is_closed() {
            return true;
        }

        shards.remove(&shard);
        false
    }

    async fn owner_changed(&self, shard: u32, known: &Option<ShardOwner>) {
        loop {
            let changed = self.state_watchers.owners_changed.notified();
            if self.is_closed() || self.owner(shard) != *known {
                return;
            }

            changed.await;
        }
    }

    /// Waits for the losses after `after`. Returns `None` if `owner` must be asked again.
    async fn poll_owner(
        self: &Arc<Self>,
        shard: u32,
        owner: &ShardOwner,
        after: Stamp,
    ) -> Option<Vec<Loss>> {
        let endpoint = if owner.is_local {
            self.states.is_some().then(|| Endpoint::of::<()>(self))
        } else {
            let peer = self.node.peer(&owner.node)?;
            match peer.lookup(&endpoint_name(self.name())).await {
                Ok(endpoint) => Some(endpoint.reliable()),
                Err(RemoteLookupError::NoResponse(_)) => return None,
                Err(_) => None,
            }
        };

        // The actors of this owner do not take their state along. Those of the next one may.
        let Some(endpoint) = endpoint else {
            return std::future::pending().await;
        };

        let poll = endpoint.ask(|reply| StateMsg::Poll {
            shard,
            after,
            reply,
        });
        poll.timeout(POLL_TIMEOUT).await.ok()?
    }

    /// Sends one signal to each watcher that any of `losses` concerns.
    fn notify_watchers(&self, shard: u32, losses: &[Loss]) {
        let now = Instant::now();
        let mut concerned = BTreeMap::new();

        let shards = self.state_watchers.shards.lock();
        let Some(keys) = shards.get(&shard) else {
            return;
        };

        for loss in losses {
            let affected = match &loss.key {
                Some(key) => keys.range::<String, _>(key..=key),
                None => keys.range::<String, _>(..),
            };

            for (key, watchers) in affected {
                for (id, watcher) in watchers {
                    if loss.age <= now - watcher.since {
                        concerned.insert((key.clone(), *id), Arc::clone(&watcher.notify));
                    }
                }
            }
        }

        drop(shards);
        for ((key, _), notify) in concerned {
            notify(Signal::StateLost {
                id: self.id_of(&key),
                path: self.path(&key),
            });
        }
    }
}
