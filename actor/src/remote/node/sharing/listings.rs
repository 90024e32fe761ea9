//! Service keys and groups that are shared between nodes, one change at a time.

use std::collections::VecDeque;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use greenroom_resilience::logging;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::coop::consume_budget;
use tokio::time::sleep;

use super::callback::callback;
use super::error::ShareError;
use super::protocol::MemberChange;
use super::replica::{Replica, Scope};
use super::share::{Ending, Exchange, Share};
use super::table::{Started, Starting};
#[cfg(feature = "testkit")]
use crate::codec::reflection::MessageType;
use crate::discovery::group::Groups;
use crate::discovery::journal::{Change, EntryId};
use crate::discovery::roster::MemberKey;
use crate::discovery::service::Registration;
use crate::discovery::{ServiceKey, TopicError};
use crate::mailbox::Envelope;
use crate::refs::{ActorRef, Permit};
use crate::remote::association::target::Target;
use crate::remote::messages::remote_message::RemoteMessage;
use crate::remote::node::Node;
use crate::runtime::SpawnError;
use crate::sync::Mutex;
use crate::time::instant_after;

/// The delay before a member that could not be sent, as at the limit of references for a peer, is
/// sent again.
const RESEND_DELAY: Duration = Duration::from_secs(5);

impl Node {
    /// Shares the [receptionist](crate::System::receptionist) listing for `key` with every current
    /// and future peer that shares the same key.
    ///
    /// Actors registered on those peers appear in the local listing, and local actors registered
    /// under `key` appear in theirs. Only the changes of a listing are sent.
    ///
    /// # Errors
    ///
    /// Returns [`ShareError`] if the system has reached its limit on names or is shutting down, or
    /// if the node shares a key of this name with another message type.
    #[expect(clippy::unused_async, reason = "the signature is stable")]
    pub async fn share<M: RemoteMessage>(&self, key: &ServiceKey<M>) -> Result<(), ShareError> {
        #[cfg(feature = "testkit")]
        self.note_message_type(MessageType::of::<M>());

        let service = self.shared.system.receptionist().get_or_create_service(key);
        let service = service.ok_or(TopicError::TooManyNames)?;

        let name = format!("greenroom/service/{}", key.name());
        self.start_listing(name, Scope::Key(service))?;
        Ok(())
    }

    /// Shares all [groups](crate::System::group) whose members accept `M` with every current and
    /// future peer that does the same. Calling it again has no effect.
    ///
    /// Each of these nodes lists the members of all others, and can reach them. A node sees its own
    /// changes at once, and those of a peer when they arrive. This method returns when the members
    /// of the connected peers are listed, or after the default timeout.
    ///
    /// # Errors
    ///
    /// Returns [`ShareError`] if the system is shutting down, or if the node shares the groups of
    /// another type with the same [name](RemoteMessage::NAME).
    ///
    /// # Cancel safety
    ///
    /// If canceled while it waits for the peers, the groups are still shared.
    pub async fn share_groups<M: RemoteMessage>(&self) -> Result<(), ShareError> {
        #[cfg(feature = "testkit")]
        self.note_message_type(MessageType::of::<M>());

        let name = format!("greenroom/groups/{}", M::NAME);
        let groups = Groups::<M>::of(self.shared.system.environment());
        let started = self.start_listing(name, Scope::Groups(groups))?;
        started.wait().await;
        Ok(())
    }

    fn start_listing<M: RemoteMessage>(
        &self,
        name: String,
        scope: Scope<M>,
    ) -> Result<Started, ShareError> {
        let subject = Arc::as_ptr(scope.journal()).addr();
        if let Some(started) = self.shared.shares.find(&name, subject)? {
            return Ok(started);
        }

        let owner = self.shared.directory.to_any_actor();
        if owner.is_stopped() {
            return Err(SpawnError::ShuttingDown.into());
        }

        self.shared.system.tolerate_loss::<MemberChange<M>>();

        let directory = Arc::clone(&owner);
        let new_exchange = move |peer: &str| {
            let (evict, evictions) = unbounded_channel();
            let replica = Arc::new(Replica::new(peer, scope.clone(), evict));
            let target = Arc::clone(&replica);
            ListingExchange {
                replica,
                receiver: callback(Arc::clone(&directory), move |change| target.apply(change)),
                evictions: Mutex::new(Some(evictions)),
            }
        };

        let share = Share::new(self, name, owner, new_exchange);
        let keep = || self.shared.shares.keep(Arc::clone(&share) as _);
        share.start(self, subject, &keep)
    }
}

struct ListingExchange<M: RemoteMessage> {
    replica: Arc<Replica<M>>,
    receiver: ActorRef<MemberChange<M>>,
    /// The peer's members that have left here, each at most once. `run` takes the receiver.
    evictions: Mutex<Option<UnboundedReceiver<EntryId>>>,
}

impl<M: RemoteMessage> Exchange for ListingExchange<M> {
    type Update = MemberChange<M>;

    fn receiver(&self) -> &ActorRef<MemberChange<M>> {
        &self.receiver
    }

    async fn run(&self, peer: &ActorRef<MemberChange<M>>, starting: Option<Starting>) {
        let evictions = self.evictions.lock().take();
        let mut sender = ChangeSender {
            scope: &self.replica.scope,
            peer: peer.reliable(),
            evictions: evictions.expect("an exchange runs once"),
            unsent: VecDeque::new(),
        };

        let start = async {
            self.replica.synced().await;
            drop(starting);
        };
        join(sender.run(), start).await;
    }

    fn end(&self, _: Ending) {
        self.replica.clear();
    }
}

/// Tells one peer what this node has added.
struct ChangeSender<'a, M: RemoteMessage> {
    scope: &'a Scope<M>,
    peer: ActorRef<MemberChange<M>>,
    evictions: UnboundedReceiver<EntryId>,
    /// The entries whose members could not be encoded.
    unsent: VecDeque<EntryId>,
}

impl<M: RemoteMessage> ChangeSender<'_, M> {
    async fn run(&mut self) {
        let mut changes = self.scope.journal().reader();
        while let Some(change) = changes.try_next() {
            self.send_change(change).await;
        }
        self.send(MemberChange::Synced).await;

        let mut resend = pin!(sleep(Duration::ZERO));
        loop {
            tokio::select! {
                biased;
                () = &mut resend, if !self.unsent.is_empty() => {
                    self.resend().await;
                    resend.as_mut().reset(instant_after(RESEND_DELAY));
                }
                Some(entry) = self.evictions.recv() => {
                    self.send(MemberChange::Evict(entry)).await;
                }
                change = changes.next() => self.send_change(change).await,
            }
        }
    }

    async fn send_change(&mut self, change: Change<MemberKey>) {
        // A join must not overtake an earlier eviction of its actor, which would then undo it.
        while let Ok(entry) = self.evictions.try_recv() {
            self.send(MemberChange::Evict(entry)).await;
        }

        match change {
            Change::Added(entry, key) => {
                if !self.send_member(entry, &key).await {
                    self.unsent.push_back(entry);
                }
            }
            Change::Removed(entry) => {
                self.send(MemberChange::Remove(entry)).await;
            }
        }
    }

    /// Sends the unsent members that are still listed, until one fails again.
    async fn resend(&mut self) {
        let journal = self.scope.journal();
        self.unsent.retain(|entry| journal.get(*entry).is_some());

        while let Some(entry) = self.unsent.pop_front() {
            if let Some(key) = journal.get(entry)
                && !self.send_member(entry, &key).await
            {
                self.unsent.push_back(entry);
                return;
            }
        }
    }

    /// Returns `false` if the member must be sent again.
    async fn send_member(&self, entry: EntryId, key: &MemberKey) -> bool {
        let Some(Registration { actor, service, .. }) = Registration::<M>::find(key) else {
            return true;
        };

        // Under a key, each node lists its own actors.
        if matches!(self.scope, Scope::Key(_)) && actor.inner().is_remote() {
            return true;
        }

        let target = self.peer.inner().remote_target();
        let target = target.and_then(|target| target.downcast_ref::<Target>());
        if let Some(target) = target.filter(|target| !target.has_room_for_members()) {
            if self.unsent.is_empty() {
                logging::error!(
                    peer = target.node_name(),
                    "a peer has 150,000 references of this node, so further members of shared \
                     groups and keys are not listed there until it has fewer"
                );
            }
            return false;
        }

        let name = service.name().to_owned();
        self.send(MemberChange::Add(entry, name, actor)).await
    }

    /// Waits for credit, and returns whether `change` could be encoded.
    async fn send(&self, change: MemberChange<M>) -> bool {
        consume_budget().await;

        let mut permit = Permit::new(&**self.peer.inner());
        if permit.reserve().await.is_err() {
            // The peer's receiver has terminated, which ends the exchange.
            return pending().await;
        }

        permit.push(Envelope::new(change)).is_ok()
    }
}
