//! [`Share`]: finds the peers that share the same name, and runs an [`Exchange`] with each.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::channel::oneshot;
use greenroom_resilience::logging;
use tokio::time::sleep;

use super::callback::callback;
use super::error::ShareError;
use super::protocol::{Join, SenderName};
use super::table::{AnyShare, Session, Started, Starting};
use crate::refs::{ActorRef, AnyActor, AskError};
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::messages::remote_message::RemoteMessage;
use crate::remote::node::{Node, Shared};
use crate::sync::Mutex;
use crate::time::instant_after;

/// The delay before a peer that has not answered is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// What this node sends to one peer about one share, and receives from it.
pub(super) trait Exchange: Send + Sync + 'static {
    type Update: RemoteMessage;

    /// Returns the reference to which the peer sends its updates.
    fn receiver(&self) -> &ActorRef<Self::Update>;

    /// Sends updates to `peer` for as long as it is polled, which is at least once. It drops
    /// `starting` when the share need no longer wait for this peer.
    fn run(
        &self,
        peer: &ActorRef<Self::Update>,
        starting: Option<Starting>,
    ) -> impl Future<Output = ()> + Send;

    fn end(&self, ending: Ending);
}

/// Why an exchange has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The peer does not share the name. The exchange has never run.
    Declined,
    /// The peer has shared the name before, and no longer does. The exchange has never run.
    Withdrawn,
    /// The peer has left or was lost before it answered. The exchange has never run.
    Unanswered,
    /// One of the two nodes has stopped sharing, has left, or was lost.
    Finished,
}

/// What a node shares under one name.
pub(super) struct Share<E: Exchange> {
    /// The node's handle would keep a permanent share, and thus itself, alive.
    node: Weak<Shared>,
    address: SocketAddr,
    name: String,
    /// The actor with which the share ends, as far as peers are concerned.
    owner: Arc<dyn AnyActor>,
    new_exchange: Box<dyn Fn(&str) -> E + Send + Sync>,
    partners: Mutex<BTreeMap<String, Partner<E>>>,
}

/// A peer that shares the name, or has not answered yet.
struct Partner<E: Exchange> {
    session: u64,
    exchange: Arc<E>,
    /// The peer's receiver, once it is known.
    receiver: Option<ActorRef<E::Update>>,
    /// Passes the receiver to the exchange's task if the peer introduces itself first.
    introduce: Option<oneshot::Sender<ActorRef<E::Update>>>,
    /// Dropping this ends a running exchange.
    _cancel: oneshot::Sender<()>,
}

/// The task that runs one exchange. It outlives a dropped share until the peer has answered, so
/// that the last messages of a topic still arrive.
struct ExchangeTask<E: Exchange> {
    share: Weak<Share<E>>,
    node: Node,
    name: String,
    session: Session,
    exchange: Arc<E>,
    /// The ending if the peer turns out not to share the name.
    refusal: Ending,
    introduced: oneshot::Receiver<ActorRef<E::Update>>,
    canceled: oneshot::Receiver<()>,
}

impl<E: Exchange> Share<E> {
    pub(super) fn new(
        node: &Node,
        name: String,
        owner: Arc<dyn AnyActor>,
        new_exchange: impl Fn(&str) -> E + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::downgrade(&node.shared),
            address: node.address,
            name,
            owner,
            new_exchange: Box::new(new_exchange),
            partners: Mutex::default(),
        })
    }

    /// Starts sharing what is at the address `subject`, unless `node` does so already. In the first
    /// case it calls `keep`, which must keep the share alive.
    pub(super) fn start(
        self: &Arc<Self>,
        node: &Node,
        subject: usize,
        keep: &dyn Fn(),
    ) -> Result<Started, ShareError> {
        let deadline = instant_after(node.shared.system.environment().default_timeout);
        let share = Arc::clone(self) as _;
        let shares = &node.shared.shares;
        shares.insert(&self.name, subject, &share, deadline, keep)
    }

    /// Returns what `select` makes of each exchange. It runs under a lock.
    pub(super) fn collect<T>(&self, select: impl Fn(&E) -> T) -> Vec<T> {
        let partners = self.partners.lock();
        let exchanges = partners.values().map(|partner| &*partner.exchange);
        exchanges.map(select).collect()
    }

    pub(super) fn node(&self) -> Option<Node> {
        Some(Node {
            shared: self.node.upgrade()?,
            address: self.address,
        })
    }

    /// Returns the exchange with the peer of `session`, and starts it if necessary. `receiver` is
    /// the peer's, if it has introduced itself. Returns `None` if the session has been superseded.
    fn open(
        self: &Arc<Self>,
        session: &Session,
        receiver: Option<&ActorRef<E::Update>>,
        starting: Option<Starting>,
        refusal: Ending,
    ) -> Option<Arc<E>> {
        let node = self.node()?;
        let (partner, task) = self.new_partner(&node, session, refusal);

        let mut partners = self.partners.lock();
        let current = partners.get(&session.peer);
        if current.is_some_and(|current| current.session > session.number) {
            return None;
        }

        // Another receiver means that the peer has stopped sharing the name, and started again.
        let is_kept = current.is_some_and(|current| {
            let receivers = current.receiver.as_ref().zip(receiver);
            current.session == session.number && receivers.is_none_or(|(old, new)| old == new)
        });
        let discarded = if is_kept {
            Some(partner)
        } else {
            partners.insert(session.peer.clone(), partner)
        };

        let partner = partners.get_mut(&session.peer);
        let partner = partner.expect("a partner was kept or inserted");
        let exchange = Arc::clone(&partner.exchange);
        let introduction = receiver.and_then(|receiver| {
            partner.receiver.get_or_insert_with(|| receiver.clone());
            Some((partner.introduce.take()?, receiver.clone()))
        });

        // The following steps wake tasks.
        drop(partners);
        drop(discarded);

        if let Some((introduce, receiver)) = introduction {
            let _ = introduce.send(receiver);
        }
        if !is_kept {
            node.shared.system.spawn_task(task.run(starting));
        }

        Some(exchange)
    }

    fn new_partner(
        self: &Arc<Self>,
        node: &Node,
        session: &Session,
        refusal: Ending,
    ) -> (Partner<E>, ExchangeTask<E>) {
        let exchange = Arc::new((self.new_exchange)(&session.peer));
        let (introduce, introduced) = oneshot::channel();
        let (cancel, canceled) = oneshot::channel();

        let partner = Partner {
            session: session.number,
            exchange: Arc::clone(&exchange),
            receiver: None,
            introduce: Some(introduce),
            _cancel: cancel,
        };
        let task = ExchangeTask {
            share: Arc::downgrade(self),
            node: node.clone(),
            name: self.name.clone(),
            session: session.clone(),
            exchange,
            refusal,
            introduced,
            canceled,
        };

        (partner, task)
    }

    fn handle_join(self: &Arc<Self>, join: Join<E::Update>) -> Option<()> {
        // A stopped receiver can be from an earlier session, and must not replace the current one.
        if join.receiver.is_stopped() {
            return None;
        }

        let session = self.node()?.shared.shares.session(&join.node.0)?;
        let exchange = self.open(&session, Some(&join.receiver), None, Ending::Withdrawn)?;
        join.reply.send(exchange.receiver().clone());
        Some(())
    }

    /// Records what `peer` has answered, unless it has introduced itself meanwhile. Returns its
    /// receiver, if it has one.
    fn settle(
        &self,
        peer: &str,
        exchange: &Arc<E>,
        answer: Option<ActorRef<E::Update>>,
    ) -> Option<ActorRef<E::Update>> {
        let mut partners = self.partners.lock();
        let partner = partners.get_mut(peer);
        let Some(partner) = partner.filter(|partner| Arc::ptr_eq(&partner.exchange, exchange))
        else {
            return answer;
        };

        if partner.receiver.is_none() {
            partner.receiver.clone_from(&answer);
        }
        if partner.receiver.is_some() {
            return partner.receiver.clone();
        }

        let removed = partners.remove(peer);
        drop(partners);
        drop(removed);
        None
    }

    /// Removes `peer`, and returns `true`, unless another exchange has replaced `exchange`.
    fn remove(&self, peer: &str, exchange: &Arc<E>) -> bool {
        let mut partners = self.partners.lock();
        let partner = partners.get(peer);
        if !partner.is_some_and(|partner| Arc::ptr_eq(&partner.exchange, exchange)) {
            return false;
        }

        let removed = partners.remove(peer);
        drop(partners);
        removed.is_some()
    }
}

impl<E: Exchange> AnyShare for Share<E> {
    fn publish(self: Arc<Self>) {
        let share = Arc::downgrade(&self);
        let entrance = callback(Arc::clone(&self.owner), move |join| {
            // Otherwise the reply is dropped, and the peer asks again.
            if let Some(share) = share.upgrade() {
                share.handle_join(join);
            }
        });

        if let Some(node) = self.node() {
            node.publish(self.name.as_str(), &entrance);
        }
    }

    fn connect(self: Arc<Self>, session: &Session, starting: Option<Starting>) {
        self.open(session, None, starting, Ending::Declined);
    }
}

impl<E: Exchange> Drop for Share<E> {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade() {
            let unpublish = || node.registry.lock().published.remove(&self.name);
            drop(node.shares.remove(&self.name, unpublish));
        }
    }
}

impl<E: Exchange> ExchangeTask<E> {
    async fn run(mut self, starting: Option<Starting>) {
        let receiver = match self.find_receiver().await {
            Ok(receiver) => receiver,
            Err(ending) => return self.exchange.end(ending),
        };

        tokio::select! {
            biased;
            () = self.exchange.run(&receiver, starting) => {}
            _ = receiver.terminated() => {}
            _ = &mut self.canceled => {}
        }
        self.exchange.end(Ending::Finished);

        // If the peer has stopped sharing and started again, its two introductions may have arrived
        // in the wrong order. So it is asked once more.
        let peer = &self.session.peer;
        if let Some(share) = self.share.upgrade()
            && share.remove(peer, &self.exchange)
            && let Some(session) = self.node.shared.shares.session(peer)
        {
            share.open(&session, None, None, Ending::Withdrawn);
        }
    }

    /// Waits until the peer has introduced itself or answered.
    async fn find_receiver(&mut self) -> Result<ActorRef<E::Update>, Ending> {
        let peer = &self.session.peer;
        let own_receiver = self.exchange.receiver();
        let answer = tokio::select! {
            biased;
            Ok(receiver) = &mut self.introduced => return Ok(receiver),
            () = self.session.ended() => Err(Ending::Unanswered),
            answer = ask_until_answered(&self.node, peer, &self.name, own_receiver) => {
                answer.ok_or(self.refusal)
            }
        };

        let Some(share) = self.share.upgrade() else {
            return answer;
        };

        let settled = share.settle(peer, &self.exchange, answer.clone().ok());
        settled.map_or(answer, Ok)
    }
}

/// Introduces `receiver` to `peer`, and returns the peer's own if it shares `name`.
async fn ask_until_answered<U: RemoteMessage>(
    node: &Node,
    peer: &str,
    name: &str,
    receiver: &ActorRef<U>,
) -> Option<ActorRef<U>> {
    loop {
        match introduce(node, peer, name, receiver).await {
            Ok(receiver) => return Some(receiver),
            // If the peer shares the name later, it introduces itself.
            Err(
                RemoteLookupError::NotFound { .. }
                | RemoteLookupError::NoResponse(AskError::Stopped),
            ) => return None,
            Err(RemoteLookupError::NoResponse(_)) => sleep(RETRY_DELAY).await,
            Err(RemoteLookupError::TypeMismatch { published, .. }) => {
                logging::error!(
                    peer,
                    name,
                    published,
                    "cannot share with a node of another release; upgrade the older node"
                );
                return None;
            }
        }
    }
}

async fn introduce<U: RemoteMessage>(
    node: &Node,
    peer: &str,
    name: &str,
    receiver: &ActorRef<U>,
) -> Result<ActorRef<U>, RemoteLookupError> {
    let peer = node.peer(peer).ok_or(AskError::Unreachable)?;
    let entrance: ActorRef<Join<U>> = peer.lookup(name).await?;
    let join = |reply| Join {
        node: SenderName::default(),
        receiver: receiver.clone(),
        reply,
    };

    Ok(entrance.ask(join).await?)
}
