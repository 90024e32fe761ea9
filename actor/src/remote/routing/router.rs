//! [`Router`]: the shards of one actor type on one node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::mem::take;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::any_message::{AnyMessage, GetFn, MessageType};
use super::routed_ref::RoutedRef;
use super::shard::Shard;
use super::state::{StateType, StateWatchers, States};
use crate::behavior::Actor;
use crate::codec::{decode_key, encode_key};
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::failure::{Failure, catch_panic};
use crate::id::{ActorId, ActorPath};
use crate::keyed::{
    KeyedActorError, KeyedActors, SpawnKeyedActors, check_key, escape, unescape_key,
};
use crate::mailbox::{Envelope, HandlerStatus, RefusalReason, StartDecision};
use crate::refs::{Watcher, WatcherId};
use crate::remote::association::any_ref::AnyRef;
use crate::remote::association::forwarding::Forwarding;
use crate::remote::messages::remote_message::RemoteMessage;
use crate::remote::messages::routed::{Routed, ShardedRefFn};
use crate::remote::messages::sharded_relay::key_prefix;
use crate::remote::node::Node;
use crate::runtime::SpawnError;
use crate::signal::{StopReason, Terminated};
use crate::sync::Mutex;
use crate::tree::{AnyCell, flag};

/// The interval at which a node that is leaving checks whether it has forwarded everything.
const SETTLE_INTERVAL: Duration = Duration::from_millis(5);

/// The settings of the routing for one actor type.
#[derive(Debug, Clone)]
pub struct RouterConfig {
    /// The number of shards.
    pub shard_count: u32,
    /// Returns the shard of a key's text, given the number of shards.
    pub shard_of: fn(&str, u32) -> u32,
    /// The most messages that are buffered for a shard.
    pub buffer_size: usize,
    /// How long a moving shard waits for one actor, and its next owner for the actors' states.
    pub handoff_timeout: Duration,
    /// The longest time for which a node can use its routes without learning of newer ones.
    pub lease_duration: Duration,
}

/// The owner of a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardOwner {
    /// The name of the owner's node.
    pub node: String,
    /// A number that is higher than that of each previous owner.
    pub epoch: u64,
    /// Whether the owner is this process.
    pub is_local: bool,
}

/// What a node knows about a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardRoute {
    /// The last known owner.
    pub owner: Option<ShardOwner>,
    /// Whether this node owns the shard and should release it.
    pub is_moving: bool,
}

/// The counters of the routing for one actor type on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RouterStats {
    /// The messages that wait for an owner, a connection or a full mailbox.
    pub buffered: usize,
    /// The sends that found the buffer of their shard full.
    pub buffer_full: u64,
    /// The shards that this node is trying to release.
    pub moving: usize,
}

/// The routing for one actor type, as its placement controls it.
pub trait ShardRouter: Send + Sync {
    /// Replaces the route of each shard. `live_nodes` may still forward messages, and each has the
    /// time for which a sender waits for that.
    fn set_routes(self: Arc<Self>, routes: Vec<ShardRoute>, live_nodes: BTreeMap<String, Duration>);

    /// Sets the time until which the routes may be used. Call it after `set_routes`.
    fn set_lease(self: Arc<Self>, expiry: Instant);

    /// Kills all local actors, because the lease has expired. The messages in their mailboxes are
    /// handled if this node keeps the shard, and otherwise fail.
    fn evict(self: Arc<Self>);

    /// With a `limit`, a moving shard gets no more messages, and its actors are killed unless
    /// they stop within that time.
    fn force_handoffs(&self, limit: Option<Duration>);

    /// Stops the actors of the moving shards until some are released. Returns those with their
    /// epochs, or `None` once the actors' supervisor has terminated.
    fn release_moving(self: Arc<Self>) -> BoxFuture<'static, Option<Vec<(u32, u64)>>>;

    /// Waits until this node has forwarded the messages of other nodes and their replies, and has
    /// passed on the states of its actors. For up to `grace`, it also waits for its own messages,
    /// and for senders that still use an old route.
    fn settle(self: Arc<Self>, grace: Duration) -> BoxFuture<'static, ()>;

    /// Returns the counters.
    fn stats(&self) -> RouterStats;
}

type WatchFn = Box<dyn FnOnce(Terminated) + Send>;

pub(super) struct Router {
    pub(super) node: Node,
    pub(super) config: RouterConfig,
    pub(super) supervisor: Arc<dyn AnyCell>,
    pub(super) messages: MessageType,
    pub(super) shards: Box<[Mutex<Shard>]>,
    /// Set if this node hosts the actors, and they take their state along.
    pub(super) states: Option<States>,
    pub(super) state_watchers: StateWatchers,
    /// The number of open remote references to each shard. Not in the shard, because they are
    /// dropped under locks that a send takes after that of the shard.
    pub(super) endpoints: Box<[AtomicUsize]>,
    /// The end of the lease, in microseconds of the system's uptime.
    lease_expiry: AtomicU64,
    pub(super) live_nodes: Mutex<BTreeMap<String, Duration>>,
    pub(super) moving: Mutex<BTreeSet<u32>>,
    pub(super) moving_changed: Notify,
    pub(super) forced_handoff_limit: Mutex<Option<Duration>>,
    pub(super) buffer_full: AtomicU64,
    pub(super) warnings: Mutex<WarningLimiter>,
    /// The watchers of references, which stay valid until the router is closed.
    watchers: Mutex<BTreeMap<(ActorId, WatcherId), WatchFn>>,
    is_closed: AtomicBool,
    /// Keeps the sender of a key from choosing the ID of its references.
    id_secret: u64,
}

/// Spawns `actors`, and returns a handle whose references reach them on any node.
///
/// # Errors
///
/// Fails if the actors cannot be spawned.
///
/// # Cancel safety
///
/// If canceled, nothing is left running.
pub async fn route_keyed_actors<K, A>(
    node: &Node,
    actors: SpawnKeyedActors<'_, K, A>,
    config: RouterConfig,
) -> Result<(KeyedActors<K, A::Msg>, Arc<dyn ShardRouter>), SpawnError>
where
    K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
    A: Actor<Msg: RemoteMessage>,
{
    let mut actors = actors.sharded().await?;
    let local = actors.clone();
    let get_local = move |text: &str| {
        if let Some(actor) = local.find(&escape(text)) {
            return Ok(actor);
        }

        // The key's traits are user code, and its text may come from another release.
        match catch_panic(|| decode_key::<K>(text).map(|key| local.get_local(&key))) {
            Ok(Ok(Ok(actor))) => Ok(actor),
            Ok(Ok(Err(KeyedActorError::Spawn(SpawnError::ShuttingDown | SpawnError::Stopped)))) => {
                Err(RefusalReason::Stopped)
            }
            result => {
                let actor_type = local.name();
                let error = result.map(|decoded| decoded.map(Result::err));
                logging::error!(actor_type, ?error, "cannot create a sharded actor");
                Err(RefusalReason::Unprocessable)
            }
        }
    };

    let get_local: Arc<GetFn<A::Msg>> = Arc::new(get_local);
    let messages = MessageType::of(Arc::clone(&get_local));

    let state_type = StateType::of::<A>();
    let router = Router::start(node, actors.supervisor(), messages, state_type, config);
    let published = Arc::downgrade(&router);
    let published_get = Arc::downgrade(&get_local);
    node.publish_prefix(router.name(), move |name| {
        let router = published.upgrade()?;
        let get_local = published_get.upgrade()?;
        let (shard, epoch) = router.resolve(name)?;
        Some(RoutedRef::endpoint(&router, get_local, shard, epoch))
    });

    register_sharded_refs(&router, &get_local);

    let shared = Arc::clone(&router);
    actors.routing = Some(Arc::new(move |key: &K| {
        let text =
            encode_key(key).map_err(|error| KeyedActorError::KeyRejected(error.to_string()))?;
        check_key(&text)?;

        if shared.is_closed() {
            return Err(SpawnError::ShuttingDown.into());
        }

        Ok(RoutedRef::for_key(&shared, Arc::clone(&get_local), text))
    }));

    Ok((actors, router))
}

/// Lets a reference that arrives in a message use `router` instead of its sender as a relay, and
/// lets the members without a router use this node as one.
fn register_sharded_refs<M: RemoteMessage>(router: &Arc<Router>, get_local: &Arc<GetFn<M>>) {
    let weak_router = Arc::downgrade(router);
    let get_local = Arc::downgrade(get_local);
    let for_name = move |name: &str| {
        let key = unescape_key(name).into_owned();
        check_key(&key).ok()?;

        let router = weak_router.upgrade()?;
        Some(RoutedRef::for_key(&router, get_local.upgrade()?, key))
    };

    let for_peer = for_name.clone();
    router
        .node
        .publish_prefix(key_prefix(router.name()), move |name| {
            for_peer(name).filter(|actor| !actor.is_stopped())
        });
    let sharded_ref: ShardedRefFn = Arc::new(move |name| for_name(name).map(AnyRef::new));

    // If the registry is full, such references are relayed like any others.
    let services = &router.environment().services;
    services.keep(router.supervisor.path().as_str(), sharded_ref);
}

impl Router {
    fn start(
        node: &Node,
        supervisor: Arc<dyn AnyCell>,
        messages: MessageType,
        state_type: Option<StateType>,
        config: RouterConfig,
    ) -> Arc<Self> {
        let shards = 0..config.shard_count;
        let router = Arc::new(Self {
            node: node.clone(),
            messages,
            shards: shards.clone().map(Shard::new).map(Mutex::new).collect(),
            states: state_type.map(|state_type| States::new(state_type, config.shard_count)),
            state_watchers: StateWatchers::default(),
            endpoints: shards.map(|_| AtomicUsize::new(0)).collect(),
            lease_expiry: AtomicU64::new(0),
            live_nodes: Mutex::default(),
            moving: Mutex::default(),
            moving_changed: Notify::new(),
            forced_handoff_limit: Mutex::default(),
            buffer_full: AtomicU64::new(0),
            warnings: Mutex::default(),
            watchers: Mutex::default(),
            is_closed: AtomicBool::new(false),
            id_secret: node.type_secret(supervisor.path().as_str()),
            supervisor,
            config,
        });

        let environment = router.environment();
        if router.messages.is_loss_tolerant {
            environment.dead_letters.tolerate_loss(router.messages.name);
        }

        let mover = Arc::downgrade(&router);
        router.supervisor.header().set_mover(mover);
        router.publish_states();

        let owner = Arc::clone(&router);
        router.supervisor.watch(Watcher {
            id: WatcherId::new(environment, environment.next_id()),
            callback: Box::new(move |_| owner.close()),
        });

        router
    }

    fn set_route(self: &Arc<Self>, number: u32, route: &ShardRoute) {
        let mut shard = self.shards[number as usize].lock();
        if *route == shard.route || self.is_closed() {
            return;
        }

        let previous = shard.route.owner.clone();
        shard.set_route(self, route.clone());
        drop(shard);

        if route.owner == previous {
            // The move may have been withdrawn after some actors had stopped.
            self.resume_actors(number);
        } else if let Some(owner) = &route.owner {
            self.transfer_states(number, previous, owner);
            self.state_watchers.owners_changed.notify_waiters();
        }
    }

    /// Parses the name `shard/epoch` of a lookup, if this node can answer it.
    fn resolve(&self, name: &str) -> Option<(u32, u64)> {
        let (shard, epoch) = name.split_once('/')?;
        let shard = shard.parse::<u32>().ok()?;
        let epoch = epoch.parse::<u64>().ok()?;

        let owner = self
            .shards
            .get(shard as usize)?
            .lock()
            .route
            .owner
            .clone()?;

        // A node that knew less than the sender would forward messages back to an earlier owner.
        let is_known = epoch <= owner.epoch;
        (is_known && !self.is_closed()).then_some((shard, epoch))
    }

    fn close(self: Arc<Self>) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.moving_changed.notify_one();
        self.state_watchers.owners_changed.notify_waiters();
        self.drop_all_states();

        for shard in &self.shards {
            let (messages, wakers) = shard.lock().close();
            for queued in messages {
                self.refuse(queued.envelope, RefusalReason::Stopped);
            }

            wakers.for_each(std::task::Waker::wake);
        }

        let watchers = take(&mut *self.watchers.lock());
        for ((id, _), callback) in watchers {
            callback(self.terminated(id));
        }
    }

    /// Fails a message that was accepted, and records it as a dead letter.
    pub(super) fn refuse(&self, envelope: Envelope<Routed<AnyMessage>>, refusal: RefusalReason) {
        if let Some(attachment) = &envelope.attachment {
            attachment.on_refused(refusal);
        }

        self.dead_letter(envelope.message, refusal.dead_letter_reason());
    }

    /// Like `refuse`, but an ask fails as if its handler had, so that its caller gets the cause.
    pub(super) fn fail(&self, envelope: Envelope<Routed<AnyMessage>>, failure: &Failure) {
        // No actor instance handles the message, so the instance number has no meaning.
        let started = envelope
            .attachment
            .filter(|attachment| attachment.on_start(0) == StartDecision::Proceed);
        self.dead_letter(envelope.message, DeadLetterReason::Failed(failure.clone()));

        if let Some(attachment) = started {
            attachment.on_poll_end(&HandlerStatus::Failed(failure.clone()));
        }
    }

    fn dead_letter(&self, routed: Routed<AnyMessage>, reason: DeadLetterReason) {
        if let Routed::Message(key, message) = routed {
            (self.messages.dead_letter)(self.environment(), &|| self.path(&key), reason, message);
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.supervisor.header().name
    }

    pub(super) fn environment(&self) -> &Arc<Environment> {
        self.supervisor.environment()
    }

    /// Runs `task` in the background, unless the runtime is gone.
    pub(super) fn spawn(&self, task: BoxFuture<'static, ()>) {
        let environment = self.environment();
        if let Some(runtime) = environment.runtime() {
            environment.spawner.spawn(runtime, task);
        }
    }

    pub(super) fn path(&self, key: &str) -> ActorPath {
        self.supervisor.path().child(&escape(key))
    }

    pub(super) fn shard_of(&self, key: &str) -> u32 {
        (self.config.shard_of)(key, self.config.shard_count)
    }

    /// Returns the ID that all references to `key` share. Its highest bit sets it apart from the
    /// IDs that the system counts up.
    pub(super) fn id_of(&self, key: &str) -> ActorId {
        Forwarding::sharded_id(self.id_secret, key)
    }

    /// Reads the clock, because that is how a process that was paused notices an expired lease.
    pub(super) fn has_lease(&self) -> bool {
        let now = self.environment().uptime().as_micros() as u64;
        now < self.lease_expiry.load(Ordering::Acquire)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Returns whether an actor that has stopped will not be created again.
    pub(super) fn is_stopping(&self) -> bool {
        self.supervisor.header().has_flag(flag::STOP | flag::KILL)
    }

    /// Returns the actors on this node, in no particular order.
    pub(super) fn cells(&self) -> Vec<Arc<dyn AnyCell>> {
        self.supervisor
            .header()
            .with_children(|children| children.unordered())
            .unwrap_or_default()
    }

    pub(super) fn cell(&self, key: &str) -> Option<Arc<dyn AnyCell>> {
        self.supervisor
            .header()
            .with_children(|children| children.find(&escape(key)))?
    }

    pub(super) fn watch(&self, id: ActorId, watcher: Watcher) {
        let mut watchers = self.watchers.lock();
        if self.is_closed() {
            drop(watchers);
            (watcher.callback)(self.terminated(id));
            return;
        }

        let replaced = watchers.insert((id, watcher.id), watcher.callback);
        drop(watchers);
        drop(replaced);
    }

    pub(super) fn unwatch(&self, id: ActorId, watcher: WatcherId) {
        let removed = self.watchers.lock().remove(&(id, watcher));
        drop(removed);
    }

    fn terminated(&self, id: ActorId) -> Terminated {
        Terminated {
            id,
            path: self.supervisor.path(),
            reason: StopReason::Stopped,
        }
    }
}

impl ShardRouter for Router {
    fn set_routes(
        self: Arc<Self>,
        routes: Vec<ShardRoute>,
        live_nodes: BTreeMap<String, Duration>,
    ) {
        *self.live_nodes.lock() = live_nodes;
        for (number, route) in (0..self.config.shard_count).zip(routes) {
            self.set_route(number, &route);

            if route.is_moving {
                let is_new = self.moving.lock().insert(number);
                if is_new {
                    self.moving_changed.notify_one();
                }
            }
        }
    }

    fn set_lease(self: Arc<Self>, expiry: Instant) {
        let had_lease = self.has_lease();
        let expiry = expiry.saturating_duration_since(self.environment().origin);
        self.lease_expiry
            .store(expiry.as_micros() as u64, Ordering::Release);

        if !had_lease && self.has_lease() {
            for shard in &self.shards {
                shard.lock().wake_pump(&self);
            }
        }
    }

    fn evict(self: Arc<Self>) {
        for shard in &self.shards {
            let mut shard = shard.lock();
            shard.expire_lease();
            shard.wake_pump(&self);
        }

        self.drop_released_states();

        let mut cells = self.cells();
        // A seeded run must be reproducible.
        cells.sort_unstable_by_key(|cell| cell.id());

        for cell in cells {
            let key = unescape_key(&cell.header().name).into_owned();
            let mut shard = self.shards[self.shard_of(&key) as usize].lock();
            if let Some(host) = &mut shard.host {
                host.recall(&self, &key, &cell);
            }

            shard.wake_pump(&self);
            drop(shard);
            cell.kill();
        }
    }

    fn force_handoffs(&self, limit: Option<Duration>) {
        *self.forced_handoff_limit.lock() = limit;
    }

    fn release_moving(self: Arc<Self>) -> BoxFuture<'static, Option<Vec<(u32, u64)>>> {
        Box::pin(self.run_handoffs())
    }

    fn settle(self: Arc<Self>, grace: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let started_at = Instant::now();
            let is_busy = |(shard, endpoints): (&Mutex<Shard>, &AtomicUsize)| {
                let mut shard = shard.lock();
                if started_at.elapsed() >= grace && !shard.queue.is_empty() {
                    shard.discard_if_unowned(&self);
                }

                let has_senders = shard.host.is_none() && endpoints.load(Ordering::Acquire) > 0;
                shard.is_relaying()
                    || (started_at.elapsed() < grace && (has_senders || shard.buffered() > 0))
            };

            while self.has_lease()
                && (self.shards.iter().zip(&self.endpoints).any(is_busy) || self.is_transferring())
            {
                sleep(SETTLE_INTERVAL).await;
            }

            // What a peer has received but not yet delivered is dropped when this node leaves.
            let links: Vec<_> = self
                .shards
                .iter()
                .filter_map(|shard| {
                    let shard = shard.lock();
                    let link = shard.link.as_ref().filter(|link| link.is_connected())?;
                    Some((link.peer.clone(), link.outlet.actor.clone()))
                })
                .filter(|_| self.has_lease())
                .collect();

            let limit = self.config.handoff_timeout;
            let flushes = links
                .iter()
                .map(|(peer, endpoint)| self.flush(peer.clone(), endpoint, Routed::Ping, limit));
            join_all(flushes).await;
        })
    }

    fn stats(&self) -> RouterStats {
        let buffered = self
            .shards
            .iter()
            .map(|shard| shard.lock().buffered())
            .sum();

        RouterStats {
            buffered,
            buffer_full: self.buffer_full.load(Ordering::Relaxed),
            moving: self.moving.lock().len(),
        }
    }
}

impl fmt::Debug for dyn ShardRouter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardRouter").finish_non_exhaustive()
    }
}
