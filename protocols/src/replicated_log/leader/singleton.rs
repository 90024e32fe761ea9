//! Cluster singletons: an actor that runs on the leader of its election, and a reference to it on
//! every node.
//!
//! # Design
//!
//! Each node has a [`Manager`]. On the leader, it runs the instance and an [`Announcer`], which it
//! registers with the receptionist of all nodes. The announcer's name has the leader's epoch, so a
//! node switches to a new instance at once, although gossip needs seconds to remove a dead one.
//!
//! The announcer is a separate actor so that it can stop first. The other nodes then hold their
//! messages back, instead of sending them to an instance that is about to refuse them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, join, select};
use greenroom::remote::{IndirectRef, Node, RemoteMessage};
use greenroom::supervision::RestartType;
use greenroom::{
    Actor, ActorId, ActorPath, ActorRef, ActorResult, Context, Failure, Listing, Reply, ServiceKey,
    SpawnError,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::leadership::{Leadership, MAX_LAPSE};
use super::lease::{LeaderLease, Work};
use super::tasks::LeaderElection;

/// The delay before an instance that was stopped or killed from outside is replaced.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The time between the end of the announcement and the stop of the instance, in which the
/// messages that are on their way arrive. It is far longer than a round trip in a data center.
const NOTICE_PERIOD: Duration = Duration::from_millis(100);

/// For how long the starts of an instance must fail until another node gets its turn.
const START_PATIENCE: Duration = Duration::from_secs(10);

/// For how long after that this node leaves the singleton to the others.
const START_COOLDOWN: Duration = Duration::from_secs(60);

/// Likewise for a single start that does not end.
const HANG_PATIENCE: Duration = Duration::from_secs(60);

/// It may only have been slow, so it must have the time to finish on the last node.
const HANG_COOLDOWN: Duration = Duration::from_hours(1);

/// Notices that an instance keeps failing to start. One that starts and then fails in a handler
/// stays, because its mailbox would be lost, and the cause is more likely in a message.
struct Starts {
    lease: Arc<LeaderLease>,
    /// When the first attempt began that no successful start has followed.
    trying_since: Mutex<Option<Instant>>,
}

impl Starts {
    fn record_attempt(&self) {
        let now = Instant::now();
        if now - *self.trying_since.lock().get_or_insert(now) >= START_PATIENCE {
            self.lease.set_impaired(Some(now..now + START_COOLDOWN));
        } else if !self.lease.is_impaired() {
            let hung_at = now + HANG_PATIENCE;
            self.lease
                .set_impaired(Some(hung_at..hung_at + HANG_COOLDOWN));
        }
    }

    fn record_success(&self) {
        *self.trying_since.lock() = None;
        self.lease.set_impaired(None);
    }
}

/// The message type of an [`Announcer`]. It is never sent.
#[derive(Serialize, Deserialize)]
pub(crate) struct Announcement;

impl RemoteMessage for Announcement {
    const NAME: &'static str = "greenroom/singleton@1";
}

static ANNOUNCERS: ServiceKey<Announcement> = ServiceKey::new("greenroom/singletons");

/// Says by its name, `SINGLETON@NODE@EPOCH`, where an instance runs.
struct Announcer;

impl Actor for Announcer {
    type Msg = Announcement;

    async fn handle(&mut self, _: Announcement, _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

/// What the name of an [`Announcer`] says.
struct Announced {
    announcer: ActorId,
    node: String,
    epoch: u64,
}

impl Announced {
    /// Returns `None` if `announcer` belongs to another singleton than `name`.
    fn parse(name: &str, announcer: &ActorRef<Announcement>) -> Option<Self> {
        let path = announcer.path();
        let place = path.name().strip_prefix(name)?.strip_prefix('@')?;
        let (node, epoch) = place.rsplit_once('@')?;

        Some(Self {
            announcer: announcer.id(),
            node: node.to_owned(),
            epoch: epoch.parse().ok()?,
        })
    }
}

type SpawnFn<M> =
    dyn Fn(Leadership, &mut Context<Manager<M>>) -> Result<ActorRef<M>, SpawnError> + Send;

/// The singleton while it runs on this node.
struct Instance<M> {
    actor: ActorRef<M>,
    announcer: ActorRef<Announcement>,
}

enum ManagerMsg<M> {
    /// Starts an instance, unless the leadership has ended.
    Start(Leadership, Reply<Option<Instance<M>>>),
    Announcers(Listing<Announcement>),
}

/// Runs the singleton while this node leads, and keeps this node's reference to it up to date.
struct Manager<M: RemoteMessage> {
    name: String,
    node: Node,
    election: LeaderElection,
    work: Work,
    spawn: Box<SpawnFn<M>>,
    reference: IndirectRef<M>,
    /// The latest instance on this node.
    local: Option<Instance<M>>,
    /// The announcer of the instance to which `reference` points.
    followed: Option<ActorId>,
    highest_epoch: u64,
}

impl LeaderElection {
    /// Runs the actor that `factory` creates on the leader, and returns a reference that follows
    /// it. Call it on every node, with a `name` that is unique among the singletons.
    ///
    /// `Cluster::singleton` describes the behavior.
    ///
    /// # Errors
    ///
    /// Fails if `name` is in use or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the singleton is not started.
    #[doc(alias = "ClusterSingleton")]
    pub async fn singleton<A: Actor<Msg: RemoteMessage>>(
        &self,
        node: &Node,
        name: &str,
        factory: impl Fn(Leadership) -> A + Send + Sync + 'static,
    ) -> Result<ActorRef<A::Msg>, Failure> {
        let (factory, lease) = (Arc::new(factory), Arc::clone(&self.lease));
        let spawn: Box<SpawnFn<A::Msg>> = Box::new(move |leadership, ctx| {
            let starts = Arc::new(Starts {
                lease: Arc::clone(&lease),
                trying_since: Mutex::default(),
            });

            let (factory, attempts) = (Arc::clone(&factory), Arc::clone(&starts));
            let gate = leadership.gate();
            let instance = move || {
                attempts.record_attempt();
                factory(leadership.clone())
            };
            ctx.spawn("instance", instance)
                .gate(gate)
                .on_started(move || starts.record_success())
                .restart(RestartType::Permanent)
                .intensity(u32::MAX, Duration::MAX)
                .start()
        });

        let path = ActorPath::root("singletons").child(name);
        let reference = IndirectRef::new(node, path);
        let manager = Manager {
            name: name.to_owned(),
            node: node.clone(),
            election: self.clone(),
            work: (self.lease.singleton_work()).unwrap_or_else(|| self.lease.add_singleton()),
            spawn,
            reference: reference.clone(),
            local: None,
            followed: None,
            highest_epoch: 0,
        };

        share_announcers(node).await?;
        let manager = self.system.spawn_value(manager);
        manager
            .name(format!("singleton-{name}"))
            .essential()
            .await?;
        Ok(reference.actor_ref())
    }
}

fn share_announcers(node: &Node) -> BoxFuture<'_, ActorResult> {
    Box::pin(async move { Ok(node.share(&ANNOUNCERS).await?) })
}

/// Runs an instance for each leadership of this node, until the singleton must stop for good.
async fn lead<M: RemoteMessage>(
    election: LeaderElection,
    work: Work,
    manager: ActorRef<ManagerMsg<M>>,
) {
    let _withdrawal = Withdrawal(&election.lease);
    let lease = election.lease.root();
    let stop_grace = election.system.stop_grace().saturating_add(NOTICE_PERIOD);
    let mut delay = Duration::ZERO;

    loop {
        let elected = async {
            sleep(delay).await;
            election.wait_for_leadership().await
        };
        let Either::Right((Ok(leadership), _)) =
            select(pin!(lease.must_stop(work)), pin!(elected)).await
        else {
            return;
        };
        let Some(running) = lease.start_work(work, stop_grace) else {
            return;
        };

        let start = manager.ask(|reply| ManagerMsg::Start(leadership.clone(), reply));
        let Instance { actor, announcer } = match start.timeout(Duration::MAX).await {
            Ok(Some(instance)) => instance,
            Ok(None) => continue,
            // The manager is stopping.
            Err(_) => return,
        };

        let hand_over = async {
            lease.must_stop(work).await;
            announcer.stop();
            sleep(NOTICE_PERIOD).await;
            actor.stop();
            std::future::pending::<()>().await;
        };
        let ended = async { drop(select(pin!(actor.terminated()), pin!(hand_over)).await) };
        let has_ended = matches!(
            select(pin!(ended), pin!(leadership.lost_for(MAX_LAPSE))).await,
            Either::Left(_)
        );

        announcer.kill();
        actor.kill();
        join(announcer.terminated(), actor.terminated()).await;
        drop(running);

        // A start that was interrupted does not hang.
        if !election.lease.is_impaired() {
            election.lease.set_impaired(None);
        }

        delay = if has_ended {
            RESTART_DELAY
        } else {
            Duration::ZERO
        };
    }
}

/// Ends this node's part in the election of a singleton when it is dropped.
struct Withdrawal<'a>(&'a LeaderLease);

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        if self.0.singleton_work().is_some() {
            self.0.close();
        }
    }
}

impl<M: RemoteMessage> Manager<M> {
    fn published_name(&self) -> String {
        format!("greenroom/singletons/{}", self.name)
    }

    fn start(
        &mut self,
        leadership: Leadership,
        ctx: &mut Context<Self>,
    ) -> Result<Option<Instance<M>>, Failure> {
        let Some(epoch) = leadership.epoch() else {
            return Ok(None);
        };

        let actor = (self.spawn)(leadership, ctx)?;
        self.node.publish(self.published_name(), &actor);

        let name = format!("{}@{}@{}", self.name, self.node.name(), epoch.number());
        let announcer = ctx.spawn(name, || Announcer).start()?;
        if !ctx
            .system()
            .receptionist()
            .register(&ANNOUNCERS, &announcer)
        {
            return Err(too_many_names());
        }

        self.local = Some(Instance {
            actor: actor.clone(),
            announcer: announcer.clone(),
        });
        Ok(Some(Instance { actor, announcer }))
    }

    /// Points the reference to the instance of the latest leader, if that has announced one.
    fn follow(&mut self, announcers: &[ActorRef<Announcement>]) {
        let latest = announcers
            .iter()
            .filter_map(|announcer| Announced::parse(&self.name, announcer))
            .filter(|announced| announced.epoch >= self.highest_epoch)
            .max_by_key(|announced| announced.epoch);

        let announcer = latest.as_ref().map(|announced| announced.announcer);
        if announcer == self.followed {
            return;
        }
        self.followed = announcer;

        let Some(latest) = latest else {
            self.reference.clear();
            return;
        };

        self.highest_epoch = latest.epoch;
        match &self.local {
            Some(local) if local.announcer.id() == latest.announcer => {
                self.reference.point_to_local(local.actor.clone());
            }
            _ => self
                .reference
                .point_to_remote(&latest.node, &self.published_name()),
        }
    }
}

fn too_many_names() -> Failure {
    Failure::message("cannot register a singleton for discovery: too many names in the system")
}

impl<M: RemoteMessage> Actor for Manager<M> {
    type Msg = ManagerMsg<M>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let listings = ctx.adapt(ManagerMsg::Announcers)?;
        if !ctx
            .system()
            .receptionist()
            .subscribe(&ANNOUNCERS, &listings)
        {
            return Err(too_many_names());
        }

        ctx.spawn_task(lead(self.election.clone(), self.work, ctx.myself()))?;
        Ok(())
    }

    async fn handle(&mut self, message: ManagerMsg<M>, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            // The instance would only be stopped again.
            ManagerMsg::Start(..) if ctx.myself().is_stopped() => {}
            ManagerMsg::Start(leadership, reply) => reply.send(self.start(leadership, ctx)?),
            ManagerMsg::Announcers(listing) => self.follow(&listing.actors),
        }

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

impl<M: RemoteMessage> Drop for Manager<M> {
    fn drop(&mut self) {
        self.reference.close();

        // The actor may never have started.
        drop(Withdrawal(&self.election.lease));
    }
}
