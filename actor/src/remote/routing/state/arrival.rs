//! Fetches the states of a shard that this node has been assigned.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{Either, select};
use futures::stream::{self, FuturesUnordered, StreamExt};
use greenroom_resilience::logging;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::custody::Cargo;
use super::loss_log::LossLog;
use super::protocol::{Claim, MAX_KEYS, Page, endpoint_name};
use super::state_type::Source;
use crate::refs::AskError;
use crate::remote::link::peer_state::PeerState;
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::routing::router::Router;
use crate::sync::Mutex;

/// The most states that are in flight from one node. That hides the round trips, and even the
/// largest ones stay below the unacknowledged data at which a node drops its replies.
const CONCURRENT_STATES: usize = 32;

/// The interval at which a node that does not answer is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The permits for the states in flight, which all shards that come from one node share.
#[derive(Default)]
pub(super) struct Windows(Mutex<BTreeMap<String, Weak<Semaphore>>>);

impl Windows {
    fn of(&self, node: &str) -> Arc<Semaphore> {
        let mut windows = self.0.lock();
        if let Some(window) = windows.get(node).and_then(Weak::upgrade) {
            return window;
        }

        let window = Arc::new(Semaphore::new(CONCURRENT_STATES));
        windows.retain(|_, window| window.strong_count() > 0);
        windows.insert(node.to_owned(), Arc::downgrade(&window));
        window
    }
}

/// The node that has the states of a shard.
struct Holder {
    node: String,
    source: Box<dyn Source>,
    window: Arc<Semaphore>,
}

/// What has come of a transfer so far.
#[derive(Default)]
struct Arrival {
    cargo: Cargo,
    /// The keys that were listed, and whose states have not arrived.
    missing: Vec<String>,
    /// Whether all keys have been listed.
    is_listed: bool,
}

impl Router {
    /// Returns how long a node may be unreachable. Within that time, it either learns of the new
    /// epoch or loses its lease.
    pub(super) fn patience(&self) -> Duration {
        self.config.lease_duration.saturating_mul(2)
    }

    /// Returns how long the messages of a shard wait for its states.
    pub(super) fn transfer_timeout(&self) -> Duration {
        self.config.handoff_timeout.max(self.patience())
    }

    /// Fetches the states for `claim`, and then opens the shard. `previous` is the last other owner
    /// that this node has known.
    pub(super) async fn fetch_states(self: Arc<Self>, claim: Claim, previous: Option<String>) {
        let mut holder = None;
        let mut arrival = Arrival::default();
        let fetch = async {
            let (found, first_page) = self.find_holder(claim, previous).await?;
            let holder = &*holder.insert(found);
            let transfer = self.transfer(claim, holder, first_page, &mut arrival);
            self.while_reachable(&holder.node, transfer).await
        };

        // Whatever has not arrived by then is recorded as lost below.
        let _ = timeout(self.transfer_timeout(), fetch).await;

        let Arrival {
            mut cargo,
            mut missing,
            is_listed,
        } = arrival;
        missing.retain(|key| !cargo.states.contains_key(key));

        let now = Instant::now();
        if is_listed {
            for key in &missing {
                cargo.losses.record(claim.epoch, key.clone(), now);
            }
        } else {
            cargo.losses = LossLog::all_lost(claim.epoch, now);
        }

        self.admit(claim, cargo);

        let Some(Holder { node, source, .. }) = holder else {
            return;
        };

        if !is_listed || !missing.is_empty() {
            logging::warn!(
                actor_type = self.name(), shard = claim.shard, from = %node,
                "a shard has moved to this node without the states of some of its actors"
            );
        }

        // If this fails, the holder drops the rest after a while.
        missing.truncate(MAX_KEYS);
        let _ = timeout(self.transfer_timeout(), source.close(claim, missing)).await;
    }

    /// Asks the previous owner for the states, and if it has none, all other live nodes.
    async fn find_holder(&self, claim: Claim, previous: Option<String>) -> Option<(Holder, Page)> {
        let mut others: Vec<String> = self.live_nodes.lock().keys().cloned().collect();
        others.retain(|node| node != self.node.name());

        if let Some(index) = others
            .iter()
            .position(|node| Some(node) == previous.as_ref())
            && let Some(found) = self.ask_for_states(claim, others.remove(index)).await
        {
            return Some(found);
        }

        let mut answers: FuturesUnordered<_> = others
            .into_iter()
            .map(|node| self.ask_for_states(claim, node))
            .collect();
        loop {
            if let Some(found) = answers.next().await? {
                return Some(found);
            }
        }
    }

    /// Returns `None` if `node` has nothing for `claim`, or cannot be reached.
    async fn ask_for_states(&self, claim: Claim, node: String) -> Option<(Holder, Page)> {
        let states = self.states.as_ref()?;
        let name = endpoint_name(self.name());

        let ask = async {
            loop {
                if let Some(peer) = self.node.peer(&node) {
                    match (states.state_type.lookup)(&peer, &name).await {
                        Ok(source) => {
                            if let Ok(page) = source.list(claim, None).await {
                                return Some((source, page?));
                            }
                        }
                        Err(RemoteLookupError::NoResponse(_)) => {}
                        Err(_) => return None,
                    }
                }

                sleep(CHECK_INTERVAL).await;
            }
        };

        let (source, page) = self.while_reachable(&node, ask).await?;
        let holder = Holder {
            window: states.windows.of(&node),
            node,
            source,
        };
        Some((holder, page))
    }

    /// Runs `request`, unless `node` loses its lease or stays unreachable.
    async fn while_reachable<T>(
        &self,
        node: &str,
        request: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        let unreachable = async {
            let mut connected_at = Instant::now();
            while connected_at.elapsed() < self.patience()
                && self.live_nodes.lock().contains_key(node)
            {
                sleep(CHECK_INTERVAL).await;
                match self.node.peer(node).map(|peer| peer.state()) {
                    Some(PeerState::Connected) => connected_at = Instant::now(),
                    Some(PeerState::Left) => return,
                    _ => {}
                }
            }
        };

        match select(pin!(request), pin!(unreachable)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => None,
        }
    }

    /// Takes the states, from `page` on. Records its progress in `arrival`, because it may be
    /// canceled.
    async fn transfer(
        &self,
        claim: Claim,
        Holder { source, window, .. }: &Holder,
        mut page: Page,
        arrival: &mut Arrival,
    ) -> Option<()> {
        arrival.cargo.losses = LossLog::resume(std::mem::take(&mut page.losses), Instant::now());

        loop {
            let last_key = page.keys.last().cloned();
            // A key of another shard could activate an actor twice.
            page.keys.retain(|key| self.shard_of(key) == claim.shard);
            arrival.missing.extend(page.keys.iter().cloned());
            arrival.is_listed = page.is_last;

            let mut states = stream::iter(page.keys)
                .map(|key: String| async move {
                    let _permit = window.acquire().await;
                    (source.take(claim, key.clone()).await, key)
                })
                .buffer_unordered(CONCURRENT_STATES);
            while let Some((state, key)) = states.next().await {
                match state {
                    Ok(state) => drop(arrival.cargo.states.insert(key, state)),
                    Err(error) => self.log_missing_state(&key, &error),
                }
            }

            if page.is_last {
                return Some(());
            }

            page = source.list(claim, Some(last_key?)).await.ok()??;
        }
    }

    fn log_missing_state(&self, key: &str, error: &AskError) {
        let admitted = self.warnings.lock().admit();
        if let Some(suppressed) = admitted {
            logging::warn!(
                actor = %self.path(key), %error, suppressed,
                "cannot fetch the state of a sharded actor; check that it fits in a remote \
                 message, and that this release can decode it"
            );
        }
    }
}
