//! The messages and timers of durable entities: order, limits, parking and faults.

mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::{join_all, join4};
use greenroom::Failure;
use greenroom::cluster::{Cluster, ClusterBuilder, ClusterError};
use greenroom::durable::{CommandError, DurableConfig, EntityRef, Schedule};
use greenroom::prelude::*;
use greenroom::resilience::Backoff;
use greenroom::saga::{SagaDefinition, SagaName};
use greenroom::testkit::ClusterFault::{Crash, Stop};
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::durable::{EntityRuntime, ParkedMessage};
use greenroom_support::wait::Wait;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const MINUTE: Duration = Duration::from_secs(60);

/// What the entities of all nodes share with the test. It outlasts crashes.
#[derive(Default)]
struct World {
    /// The sender of each message whose handler has started, even if nothing was committed.
    runs: Vec<u32>,
    /// How long the handler of a message takes.
    work: Duration,
    /// The sender, recipient and number of each message whose handler fails.
    broken: BTreeSet<(u32, u32, u64)>,
}

/// The state of a [`Peer`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Book {
    /// A list, so that a second effect shows.
    commands: Vec<u32>,
    /// The number of the next message, by recipient.
    sent: BTreeMap<u32, u64>,
    /// The number of the next message, by sender.
    received: BTreeMap<u32, u64>,
    /// The sender, the expected number and the actual number of each gap or repeat.
    anomalies: Vec<(u32, u64, u64)>,
    /// The number of commands that have set timers.
    armed: u32,
    /// The name, the due time and the missed ticks of each tick.
    ticks: Vec<(String, SystemTime, u64)>,
}

impl Book {
    fn received_from(&self, sender: u32) -> u64 {
        self.received.get(&sender).copied().unwrap_or(0)
    }

    fn tick_names(&self) -> Vec<&str> {
        self.ticks.iter().map(|tick| tick.0.as_str()).collect()
    }
}

struct Peer {
    node: String,
    world: Arc<Mutex<World>>,
}

#[entity(name = "peers", key = u32, state = Book)]
impl Peer {
    /// Records the command `id`, and sends one numbered message for each entry of `recipients`.
    #[message]
    fn post(&self, id: u32, recipients: Vec<u32>, ctx: &mut EntityContext<Self>) {
        let sender = *ctx.key();
        ctx.state_mut().commands.push(id);

        for to in recipients {
            let next = ctx.state_mut().sent.entry(to).or_default();
            let number = *next;
            *next += 1;
            ctx.send::<Self>(&to).receive(sender, number);
        }
    }

    #[message]
    async fn receive(
        &self,
        sender: u32,
        number: u64,
        ctx: &mut EntityContext<Self>,
    ) -> Result<(), Failure> {
        let (work, is_broken) = {
            let mut world = self.world.lock();
            world.runs.push(sender);
            let message = (sender, *ctx.key(), number);
            (world.work, world.broken.contains(&message))
        };

        if !work.is_zero() {
            sleep(work).await;
        }

        // Before the failure, so that a change that is not discarded shows as a repeat.
        let book = ctx.state_mut();
        let expected = book.received.insert(sender, number + 1).unwrap_or(0);
        if number != expected {
            book.anomalies.push((sender, expected, number));
        }

        match is_broken {
            true => Err(Failure::message("the message is poison")),
            false => Ok(()),
        }
    }

    /// Sends itself `width` messages. Unless `depth` is 1, the first of them does the same.
    #[message]
    fn multiply(&self, width: u32, depth: u32, ctx: &mut EntityContext<Self>) {
        for index in (0..width).filter(|_| depth > 0) {
            let depth = if index == 0 { depth - 1 } else { 0 };
            ctx.send::<Self>(ctx.key()).multiply(width, depth);
        }
    }

    #[message]
    fn dump(&self) -> String {
        "x".repeat(5_000_000)
    }

    #[message]
    fn post_undecodable(&self, to: u32, ctx: &mut EntityContext<Self>) {
        ctx.send::<OtherRelease>(&to).greet("hello".to_owned());
    }

    #[message]
    fn post_to_unknown_type(&self, ctx: &mut EntityContext<Self>) {
        ctx.send::<Misspelled>("b").wave();
    }

    #[message]
    fn arm(
        &self,
        names: Vec<String>,
        at: SystemTime,
        period: Option<Duration>,
        ctx: &mut EntityContext<Self>,
    ) {
        ctx.state_mut().armed += 1;
        for name in names {
            let schedule = match period {
                Some(period) => Schedule::at(at).every(period),
                None => Schedule::at(at),
            };
            ctx.set_timer(&name, schedule).ring();
        }
    }

    /// Cancels the timer `kept`, sets another one, sends a message, and then rejects the command.
    #[message]
    fn change_and_reject(&self, ctx: &mut EntityContext<Self>) -> Result<u32, String> {
        ctx.cancel_timer("kept");
        ctx.set_timer("rejected", Schedule::after(ms(1))).ring();
        ctx.send::<Self>(ctx.key()).receive(0, 0);
        Err("rejected".to_owned())
    }

    #[message]
    fn disarm(&self, name: String, ctx: &mut EntityContext<Self>) -> bool {
        ctx.cancel_timer(name)
    }

    #[message]
    fn ring(&self, ctx: &mut EntityContext<Self>) -> Result<(), Failure> {
        let tick = ctx.tick().expect("only timers ring").clone();
        if tick.name == "poison" {
            return Err(Failure::message("the timer is poison"));
        }

        let tick = (tick.name, tick.due, tick.missed);
        ctx.state_mut().ticks.push(tick);
        Ok(())
    }

    #[message]
    fn place_order(&self, id: String, ctx: &mut EntityContext<Self>) {
        ctx.start_saga(SagaName::<_>::new("orders"), &id, ctx.key());
    }

    #[message]
    fn book(&self, ctx: &mut EntityContext<Self>) -> Book {
        ctx.state().clone()
    }

    #[message]
    fn locate(&self) -> String {
        self.node.clone()
    }
}

/// Has the name of [`Peer`], but a command that a `Peer` cannot decode.
struct OtherRelease;

#[entity(name = "peers", key = u32, state = String)]
impl OtherRelease {
    #[message]
    fn greet(&self, text: String, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = text;
    }
}

/// A type that no node hosts.
struct Misspelled;

#[entity(name = "pears", state = u32)]
impl Misspelled {
    #[message]
    fn wave(&self, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() += 1;
    }
}

struct Member {
    cluster: Cluster,
    runtime: EntityRuntime,
    peers: DurableEntities<Peer>,
    world: Arc<Mutex<World>>,
}

type Sim = SimulatedCluster<Member>;

impl Member {
    async fn start(
        cluster: Cluster,
        config: DurableConfig,
        world: Arc<Mutex<World>>,
    ) -> Result<Self, ClusterError> {
        let node = cluster.node().name().to_owned();
        let shared = Arc::clone(&world);
        let factory = move |_: &u32| Peer {
            node: node.clone(),
            world: Arc::clone(&shared),
        };

        let peers: DurableEntities<Peer> = cluster.durable_with(config, factory).await?;
        let runtime = cluster.entity_runtime().await?;
        Ok(Self {
            cluster,
            runtime,
            peers,
            world,
        })
    }

    fn peer(&self, key: u32) -> EntityRef<Peer> {
        self.peers.get(&key)
    }

    fn now(&self) -> SystemTime {
        self.cluster.system().wall_time()
    }

    async fn publish(&self, sender: u32, recipients: &[u32]) {
        let call = self.peer(sender).post(0, recipients.to_vec());
        call.await.expect("the messages are accepted");
    }

    async fn set(&self, key: u32, names: &[&str], at: SystemTime) -> Result<(), CommandError> {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        self.peer(key).arm(names, at, None).await
    }

    async fn cancel(&self, key: u32, name: &str) -> bool {
        let call = self.peer(key).disarm(name.to_owned());
        call.await.expect("an answer")
    }

    async fn statistic(&self, name: &str) -> u64 {
        let samples = &self.cluster.inspect().await.statistics["entities"]["peers"];
        let sample = samples.iter().find(|sample| sample.name == name);
        sample.expect("the metric exists").value
    }
}

/// Returns settings with which a message is parked after 30 ms.
fn quick() -> DurableConfig {
    DurableConfig::default()
        .max_attempts(3)
        .backoff(Backoff::exponential(ms(10)..=ms(20)))
}

fn peers(nodes: usize, config: DurableConfig) -> Simulation<Member> {
    let world = Arc::<Mutex<World>>::default();
    let setup = move |cluster: Cluster| Member::start(cluster, config.clone(), Arc::clone(&world));
    Simulation::new(nodes, setup)
        .configure(|_, builder: ClusterBuilder| builder.toml("sharding.shard_count = 8"))
        .repeat_every(0)
}

/// Returns the first node, and forgets the world of earlier seeds.
async fn begin(sim: &Sim) -> std::rc::Rc<Member> {
    let node = sim.node(0).await;
    *node.world.lock() = World::default();
    node
}

async fn book(sim: &Sim, key: u32) -> Book {
    sim.retry(async |node| node.peer(key).book().await).await
}

/// The delays grow, because a long wait costs CPU time.
const WAIT: Wait = Wait::up_to(Duration::from_secs(30)).with_backoff();

async fn book_when(sim: &Sim, key: u32, is_ready: impl Fn(&Book) -> bool) -> Book {
    WAIT.until_ok(async || match book(sim, key).await {
        book if is_ready(&book) => Ok(book),
        book => Err(format!("peer {key} has {book:?}")),
    })
    .await
}

/// Waits until exactly `count` messages are parked, and returns them by sender.
async fn parked(sim: &Sim, count: usize) -> Vec<ParkedMessage> {
    WAIT.until_ok(async || {
        let mut list = sim.retry(async |node| node.runtime.parked(100).await).await;
        list.sort_by(|a, b| a.from.cmp(&b.from));

        match list.len() == count {
            true => Ok(list),
            false => Err(format!("expected {count} parked messages: {list:?}")),
        }
    })
    .await
}

#[test]
fn slow_recipient_handles_each_message_of_a_burst_once_and_catches_up() {
    // The burst takes longer than the timeout, so a sender that queued all of it would repeat it.
    let config = quick().attempt_timeout(ms(500));
    peers(1, config).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.world.lock().work = ms(20);

        for step in 0..60 {
            if step == 5 {
                join_all((2..8).map(|sender| node.publish(sender, &[9; 10]))).await;
            }
            node.publish(1, &[9]).await;
            sleep(ms(50)).await;
        }

        let start = Instant::now();
        let book = book_when(sim, 9, |book| book.received.values().sum::<u64>() == 120).await;
        assert!(start.elapsed() < ms(300), "{:?} behind", start.elapsed());
        assert!(book.anomalies.is_empty(), "{book:?}");

        sim.settle().await;
        assert_eq!(node.world.lock().runs.len(), 120);
        assert_eq!(node.statistic("greenroom_entity_backlog").await, 0);
    });
}

#[test]
fn poison_messages_hold_up_only_their_own_sender_and_recipient() {
    peers(1, quick()).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.world.lock().broken.insert((1, 9, 0));
        node.publish(1, &[9, 9, 8]).await;

        for _ in 0..6 {
            node.peer(2).post_undecodable(9).await.unwrap();
        }

        node.publish(2, &[9, 8]).await;
        node.publish(3, &[9]).await;
        let list = parked(sim, 2).await;
        assert_eq!((&*list[0].from, &*list[0].to), ("peers/1", "peers/9"));
        assert_eq!((&*list[1].from, &*list[1].to), ("peers/2", "peers/9"));
        assert!(list[0].error.contains("the message is poison"), "{list:?}");
        assert!(list.iter().all(|message| message.attempts == 3), "{list:?}");

        node.publish(3, &[9]).await;
        book_when(sim, 8, |book| book.received.len() == 2).await;
        let held_up = book_when(sim, 9, |book| book.received_from(3) == 2).await;
        assert_eq!(held_up.received.len(), 1, "{held_up:?}");

        node.world.lock().broken.clear();
        assert!(node.runtime.retry_parked(&list[0].id).await.unwrap());

        for _ in 0..6 {
            let next = parked(sim, 1).await;
            assert!(node.runtime.discard_parked(&next[0].id).await.unwrap());
        }

        sim.settle().await;
        let book = book(sim, 9).await;
        assert_eq!(book.received, BTreeMap::from([(1, 2), (2, 1), (3, 2)]));
        assert!(book.anomalies.is_empty(), "{book:?}");
    });
}

#[test]
fn message_to_an_unknown_type_is_parked_with_an_error_that_names_it() {
    peers(1, quick()).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.peer(1).post_to_unknown_type().await.unwrap();
        let message = parked(sim, 1).await.remove(0);
        assert_eq!(message.to, "pears/b");
        assert!(message.error.contains("\"pears\""), "{message:?}");
        assert_eq!(node.statistic("greenroom_entity_parked").await, 1);
        assert!(node.runtime.discard_parked(&message.id).await.unwrap());
        assert_eq!(node.statistic("greenroom_entity_parked").await, 0);
    });
}

/// Returns a node that does not run the entity `key`.
async fn other_node(sim: &Sim, key: u32) -> std::rc::Rc<Member> {
    let owner = sim.retry(async |node| node.peer(key).locate().await).await;
    sim.node(usize::from(owner == "n0")).await
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn parked_messages_survive_a_restart_and_are_resolved_from_another_node() {
    peers(3, quick()).run(0..1, async |sim| {
        let world = Arc::clone(&begin(sim).await.world);
        world.lock().broken.extend([(1, 9, 0), (2, 9, 0)]);

        for sender in [1, 2] {
            sim.node(0).await.publish(sender, &[9; 4]).await;
        }

        let list = parked(sim, 2).await;
        *world.lock() = World::default();

        join_all((0..3).map(|node| sim.inject_for(Crash(node), ms(100)))).await;
        for key in [1, 2, 9] {
            book(sim, key).await;
        }

        sleep(ms(300)).await;
        assert!(world.lock().runs.is_empty(), "a parked message was sent");
        assert_eq!(parked(sim, 2).await, list);

        let node = other_node(sim, 1).await;
        assert!(node.runtime.parked(100).await.unwrap().contains(&list[0]));
        assert!(node.runtime.retry_parked(&list[0].id).await.unwrap());

        let node = other_node(sim, 2).await;
        assert!(node.runtime.discard_parked(&list[1].id).await.unwrap());
        assert!(!node.runtime.retry_parked(&list[1].id).await.unwrap());

        sim.settle().await;
        let book = book(sim, 9).await;
        assert_eq!(book.received, BTreeMap::from([(1, 4), (2, 4)]));
        assert_eq!(
            book.anomalies,
            [(2, 0, 1)],
            "only the discarded one is missing"
        );

        parked(sim, 0).await;
    });
}

#[test]
fn full_backlog_refuses_only_the_channel_or_sender_that_has_filled_it() {
    let config = quick().max_backlog(200);
    peers(1, config).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.world.lock().broken.insert((1, 9, 0));

        for _ in 0..10 {
            node.publish(1, &[9]).await;
        }

        let refused = node.peer(1).post(7, vec![9]).await;
        assert!(
            matches!(refused, Err(CommandError::Overloaded { .. })),
            "{refused:?}"
        );
        assert_eq!(node.statistic("greenroom_entity_refusals_total").await, 1);
        assert!(!book(sim, 1).await.commands.contains(&7));

        // A command that sends nothing adds nothing to the backlog.
        node.publish(1, &[]).await;
        node.publish(2, &[9]).await;
        book_when(sim, 9, |book| book.received_from(2) == 1).await;
        node.publish(1, &[8]).await;
        book_when(sim, 8, |book| book.received_from(1) == 1).await;

        // A second full channel uses up the share of the sender.
        node.world.lock().broken.insert((1, 7, 0));
        for _ in 0..10 {
            node.publish(1, &[7]).await;
        }

        let refused = node.peer(1).post(7, vec![8]).await;
        assert!(
            matches!(refused, Err(CommandError::Overloaded { .. })),
            "{refused:?}"
        );

        let messages = parked(sim, 2).await;
        node.world.lock().broken.clear();

        for message in messages {
            assert!(node.runtime.retry_parked(&message.id).await.unwrap());
        }

        sim.settle().await;
        node.publish(1, &[9]).await;
        let book = book_when(sim, 9, |book| book.received_from(1) == 11).await;
        assert!(book.anomalies.is_empty(), "{book:?}");
    });
}

#[test]
fn message_whose_handler_hangs_is_parked_and_lets_other_senders_through() {
    let config = quick().attempt_timeout(ms(500));
    peers(1, config).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.world.lock().work = MINUTE;
        node.publish(1, &[9]).await;

        let message = parked(sim, 1).await.remove(0);
        assert!(message.error.contains("attempt_timeout"), "{message:?}");
        assert_eq!(node.world.lock().runs, [1; 3]);

        node.world.lock().work = Duration::ZERO;
        node.publish(2, &[9]).await;
        let book = book_when(sim, 9, |book| book.received_from(2) == 1).await;
        assert_eq!(book.received_from(1), 0);
        assert!(node.runtime.retry_parked(&message.id).await.unwrap());
    });
}

#[test]
fn message_that_waits_for_room_behind_itself_is_parked() {
    let config = quick().max_backlog(100).max_attempts(1);
    peers(1, config).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.peer(1).multiply(10, 2).await.unwrap();
        let message = parked(sim, 1).await.remove(0);
        assert!(message.error.contains("max_backlog"), "{message:?}");
        assert!(node.runtime.discard_parked(&message.id).await.unwrap());
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn parked_messages_and_timers_leave_room_for_the_others() {
    let config = quick().max_backlog(20);
    peers(1, config).run(0..1, async |sim| {
        let node = begin(sim).await;
        for sender in 100..130 {
            node.world.lock().broken.insert((sender, 9, 0));
            node.publish(sender, &[9]).await;
            node.set(sender, &["poison"], node.now()).await.unwrap();
            sleep(ms(20)).await;
        }

        let messages = parked(sim, 60).await;
        node.publish(1, &[8]).await;
        node.set(8, &["healthy"], node.now()).await.unwrap();
        book_when(sim, 8, |book| {
            book.received_from(1) == 1 && book.ticks.len() == 1
        })
        .await;
        node.world.lock().broken.clear();

        for message in messages {
            let resolved = match message.timer {
                Some(_) => node.runtime.discard_parked(&message.id).await,
                None => node.runtime.retry_parked(&message.id).await,
            };
            assert_eq!(resolved, Ok(true));
        }

        sim.settle().await;
        assert_eq!(book(sim, 9).await.received.len(), 30);
    });
}

#[test]
fn oversized_reply_fails_with_the_limit() {
    peers(1, quick()).run(0..1, async |sim| {
        let error = begin(sim).await.peer(1).dump().await.err().unwrap();
        assert!(error.to_string().contains("limit is 4000000"), "{error}");
    });
}

#[test]
fn rejected_command_changes_no_timer_and_sends_nothing() {
    peers(1, quick()).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.set(1, &["kept"], node.now() + ms(300)).await.unwrap();
        let reply = node.peer(1).change_and_reject().await.unwrap();
        assert_eq!(reply, Err("rejected".to_owned()));

        // The next commit must not include what the rejected command has left.
        node.publish(1, &[]).await;
        sleep(ms(500)).await;
        assert_eq!(book(sim, 1).await.tick_names(), ["kept"]);
        assert!(node.world.lock().runs.is_empty());
    });
}

#[test]
fn entity_starts_a_saga_whose_step_calls_that_entity() {
    let setup = async |cluster: Cluster| {
        let member = Member::start(cluster.clone(), quick(), Arc::default()).await?;
        let order = SagaDefinition::<u32>::builder("order").retriable_on(
            "confirm",
            [],
            &member.peers,
            |step| *step.input(),
            |peer, _| peer.post(42, Vec::new()),
        );

        let order = order.build().expect("the saga is valid");
        cluster.sagas("orders", order).await.map(|_| member)
    };

    let simulation = Simulation::new(1, setup).repeat_every(0);
    simulation.run(0..1, async |sim| {
        let node = begin(sim).await;
        for id in [String::new(), "x".repeat(1_025)] {
            let error = node.peer(1).place_order(id).await.unwrap_err().to_string();
            assert!(
                error.contains("the ID of a saga must have 1 to 1024"),
                "{error}"
            );
        }

        for id in ["first", "second"] {
            node.peer(1).place_order(id.to_owned()).await.unwrap();
        }

        book_when(sim, 1, |book| book.commands.len() >= 2).await;
        sim.settle().await;
        assert_eq!(book(sim, 1).await.commands, [42, 42]);
    });
}

/// The number of peers that the load of the seeded test uses.
const PEERS: u32 = 6;

/// The sender of the poison channel, whose recipient is peer 0.
const POISONER: u32 = PEERS;

const PERIOD: Duration = ms(500);

/// Repeats the command `id` until it is acknowledged.
async fn submit(sim: &Sim, id: u32, sender: u32, recipients: Vec<u32>) {
    let request = async |node: &Member| {
        let call = node.peer(sender).post(id, recipients.clone());
        call.request_id(id.to_string()).await
    };
    sim.retry(request).await;
}

/// Starts one of `ids` per `interval`. Each sends `copies` messages to each of two peers.
async fn load(sim: &Sim, ids: Range<u32>, interval: Duration, copies: usize) {
    let first = ids.start;
    let command = async |id: u32| {
        sleep(interval * (id - first)).await;
        let recipients = [(id + 1) % PEERS, id / PEERS % PEERS].repeat(copies);
        submit(sim, id, id % PEERS, recipients).await;
    };
    join_all(ids.map(command)).await;
}

/// Waits until the peers have received all that they have sent, and returns their states.
async fn delivered(sim: &Sim) -> Vec<Book> {
    WAIT.until_ok(async || {
        let books = join_all((0..PEERS).map(|key| book(sim, key))).await;
        for (sender, book) in (0..PEERS).zip(&books) {
            assert!(
                book.anomalies.is_empty(),
                "peer {sender}: {:?}",
                book.anomalies
            );

            for (to, sent) in &book.sent {
                let received = books[*to as usize].received_from(sender);
                if received != *sent {
                    return Err(format!("{received} of {sent} from {sender} to {to}"));
                }
            }
        }

        Ok(books)
    })
    .await
}

/// Runs the 36 commands from `first`, and returns how long the last 30 and their messages take.
async fn timed_load(sim: &Sim, first: u32) -> Duration {
    // Moving shards and loading entities would distort the time.
    sleep(ms(3_000)).await;
    load(sim, first..first + PEERS, Duration::ZERO, 1).await;
    delivered(sim).await;

    let start = Instant::now();
    for round in 1..6 {
        let first = first + round * PEERS;
        load(sim, first..first + PEERS, Duration::ZERO, 1).await;
        delivered(sim).await;
    }

    start.elapsed()
}

/// Checks that the periodic timer of `key` still fires, and accounts for each of its ticks once.
async fn check_ticks(sim: &Sim, key: u32, earlier: usize) {
    let book = book_when(sim, key, |book| book.ticks.len() > earlier).await;
    for pair in book.ticks.windows(2) {
        let periods = u32::try_from(pair[0].2 + 1).expect("few ticks are missed");
        assert_eq!(
            pair[1].1,
            pair[0].1 + PERIOD * periods,
            "peer {key}: {pair:?}"
        );
    }

    sim.retry(async |node| node.peer(key).disarm("beat".to_owned()).await)
        .await;
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn durable_entities_lose_repeat_and_reorder_nothing_under_random_faults() {
    let config = DurableConfig::default()
        .attempt_timeout(ms(2_000))
        .max_attempts(8)
        .backoff(Backoff::exponential(ms(50)..=ms(1_000)));

    peers(3, config).run(0..2, async |sim| {
        let node = begin(sim).await;
        let world = Arc::clone(&node.world);

        for key in 0..2 {
            let call = node
                .peer(key)
                .arm(vec!["beat".to_owned()], node.now(), Some(PERIOD));
            call.await.unwrap();
        }

        drop(node);
        let before = timed_load(sim, 0).await;

        world.lock().broken.insert((POISONER, 0, 1));
        submit(sim, 0, POISONER, vec![0; 4]).await;
        let burst = async {
            sleep(ms(1_500)).await;
            load(sim, 76..88, Duration::ZERO, 6).await;
        };

        let restart = async {
            sleep(ms(500 + sim.seed() % 7 * 500)).await;
            sim.inject_for(Stop((sim.seed() % 3) as usize), ms(500))
                .await;
        };
        let faults = sim.inject_random_faults(ms(5_000));
        join4(faults, restart, burst, load(sim, 36..76, ms(125), 1)).await;

        delivered(sim).await;
        let poison = parked(sim, 1).await.remove(0);
        assert_eq!(poison.from, format!("peers/{POISONER}"), "{poison:?}");
        assert_eq!(book(sim, 0).await.received_from(POISONER), 1);

        world.lock().broken.clear();
        sim.retry(async |node| node.runtime.retry_parked(&poison.id).await)
            .await;
        sim.settle().await;

        let after = timed_load(sim, 88).await;
        assert!(
            after <= 2 * before,
            "a load took {before:?}, and now {after:?}"
        );

        let books = delivered(sim).await;
        assert_eq!(books[0].received_from(POISONER), 4);

        let mut commands: Vec<u32> = books
            .iter()
            .flat_map(|book| book.commands.clone())
            .collect();
        commands.sort_unstable();
        assert_eq!(commands, Vec::from_iter(0..124_u32));

        let sent: u64 = books.iter().flat_map(|book| book.sent.values()).sum();
        assert_eq!(sent, 2 * (112 + 12 * 6));

        // The next tick may have been set by a clock that was up to 10 s ahead.
        sim.fast_forward(MINUTE).await;
        for key in 0..2 {
            check_ticks(sim, key, books[key as usize].ticks.len()).await;
        }
    });
}
