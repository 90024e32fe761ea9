//! [`KeptAddresses`]: the addresses that were given to [`Node::connect`], and the tasks that dial
//! them again.
//!
//! # Design
//!
//! A link reconnects only to the node that it knows, and ends when that node leaves or refuses it.
//! What outlasts a deployment is the address, so each has a task of its own. That task stays out of
//! the way while the link can still resume its session.

use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::Duration;

use greenroom_resilience::{Backoff, Jitter, logging};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::{ConnectError, Node, Peer, Shared};
use crate::remote::link::peer_state::PeerState;
use crate::sync::Mutex;

/// The pauses between attempts. The longest is also how late a node can be found after its start.
const REDIAL_DELAYS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(5);

/// The addresses that a node stays connected to, oldest first.
#[derive(Default)]
pub(super) struct KeptAddresses(Vec<KeptAddress>);

struct KeptAddress {
    address: String,
    /// The node that has answered at the address last.
    peer: Arc<Mutex<Peer>>,
    /// The task that runs the address's [`Redialer`].
    task: JoinHandle<()>,
}

impl Drop for KeptAddress {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl KeptAddresses {
    /// Adds `kept`. Returns the entry that it has replaced or evicted.
    fn insert(&mut self, kept: KeptAddress) -> Option<KeptAddress> {
        let removed = self.remove(&kept.address).or_else(|| self.make_room());
        self.0.push(kept);
        removed
    }

    fn remove(&mut self, address: &str) -> Option<KeptAddress> {
        self.0.extract_if(.., |kept| kept.address == address).next()
    }

    /// At the limit, removes the oldest address that is not connected. A program that connects to
    /// short-lived nodes must not run out of room.
    fn make_room(&mut self) -> Option<KeptAddress> {
        if self.0.len() < Node::MAX_PEERS {
            return None;
        }

        // If all are connected, some lead to the same peer.
        let is_away = |kept: &KeptAddress| kept.peer.lock().state() != PeerState::Connected;
        let index = self.0.iter().position(is_away).unwrap_or(0);
        Some(self.0.remove(index))
    }

    fn leads_to(&self, node: &str) -> bool {
        self.0.iter().any(|kept| kept.peer.lock().name() == node)
    }
}

impl Node {
    /// Undoes [`connect`](Self::connect): stops dialing `address`, and leaves the node there
    /// gracefully. All references to its actors become dead.
    ///
    /// This has no effect unless `connect` was given the same text. The connection stays open if
    /// another such address leads to the same node. That node can also connect again by itself.
    ///
    /// # Cancel safety
    ///
    /// If canceled, the node still disconnects.
    ///
    /// ```
    /// # async fn demo(node: greenroom::remote::Node) -> Result<(), Box<dyn std::error::Error>> {
    /// node.connect("10.0.0.2:7401").await?;
    /// node.disconnect("10.0.0.2:7401").await;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "disconnect_node")]
    pub async fn disconnect(&self, address: impl ToString) {
        if let Some(task) = self.shared.start_disconnect(&address.to_string()) {
            // It is canceled only with the runtime.
            let _ = task.await;
        }
    }
}

impl Shared {
    /// Dials `address` again whenever `peer`, which has answered there, or a successor is gone.
    pub(super) fn keep_address(self: &Arc<Self>, address: &str, peer: &Peer) {
        let peer = Arc::new(Mutex::new(peer.clone()));
        let redialer = Redialer {
            node: Arc::downgrade(self),
            address: address.to_owned(),
            peer: Arc::clone(&peer),
            rng: ChaCha8Rng::seed_from_u64(self.system.random()),
        };

        let kept = KeptAddress {
            address: address.to_owned(),
            peer,
            task: self.system.spawn_task(redialer.run()),
        };
        let removed = self.kept_addresses.lock().insert(kept);

        if let Some(evicted) = removed.filter(|removed| removed.address != address) {
            logging::warn!(
                node = %self.identity.name,
                address = evicted.address,
                limit = Node::MAX_PEERS,
                "no longer dialing an address, because `connect` was given too many; call \
                 `disconnect` for those that are not needed"
            );
        }
    }

    /// Stops dialing all addresses.
    pub(super) fn forget_addresses(&self) {
        // They are dropped after the lock is released.
        let addresses = std::mem::take(&mut *self.kept_addresses.lock());
        drop(addresses);
    }

    /// Stops dialing `address`. If it was kept, returns the task that leaves its peer.
    fn start_disconnect(self: &Arc<Self>, address: &str) -> Option<JoinHandle<()>> {
        let mut kept = self.kept_addresses.lock().remove(address)?;
        kept.task.abort();

        let node = Arc::clone(self);
        Some(self.system.spawn_task(async move {
            // Until the task has ended, it can add a peer.
            let _ = (&mut kept.task).await;
            let name = kept.peer.lock().name.clone();

            let is_needed = node.kept_addresses.lock().leads_to(name.as_str());
            if !is_needed && let Some(peer) = node.peer(name.as_str()) {
                peer.leave().await;
            }
        }))
    }
}

/// The task that dials one address whenever its peer is lost, has left or has refused this node.
struct Redialer {
    node: Weak<Shared>,
    address: String,
    peer: Arc<Mutex<Peer>>,
    rng: ChaCha8Rng,
}

impl Redialer {
    /// Runs until the node has left or is dropped.
    async fn run(mut self) {
        let backoff = Backoff::exponential(REDIAL_DELAYS).jitter(Jitter::Equal);
        let mut attempts: u32 = 0;

        loop {
            let started_at = Instant::now();
            let mut state = self.peer.lock().main.state.clone();
            let _ = state.wait_for(PeerState::is_terminal).await;

            // A node that accepts each connection and drops it at once must not reset the backoff.
            if started_at.elapsed() >= *REDIAL_DELAYS.end() {
                attempts = 0;
            }

            sleep(backoff.delay_with_rng(attempts, None, &mut self.rng)).await;
            attempts = attempts.saturating_add(1);

            // The link of a lost peer dials too, and may have found it.
            if !state.get().is_terminal() {
                continue;
            }

            // Boxed, because the task mostly waits. Other errors are logged where they occur.
            if matches!(Box::pin(self.dial()).await, Err(ConnectError::Left)) {
                return;
            }
        }
    }

    async fn dial(&self) -> Result<(), ConnectError> {
        let node = self.node.upgrade().ok_or(ConnectError::Left)?;
        if node.peers.lock().has_left {
            return Err(ConnectError::Left);
        }

        let targets = node.resolve(&self.address).await?;
        let (peer, target) = node.dial_peer(targets, None).await?;

        // This precedes the next await, so that `disconnect` finds the peer.
        let previous = std::mem::replace(&mut *self.peer.lock(), peer.clone());
        if previous.name != peer.name {
            // Another node has its address.
            previous.retire_if_lost();
        }

        node.finish_handshake(peer, &target).await.map(drop)
    }
}
