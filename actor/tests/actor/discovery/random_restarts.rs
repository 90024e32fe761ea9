//! Random restarts, subscriptions, registrations and stops. No restart may repeat or interrupt a
//! membership, and none may outlive what made it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use greenroom::prelude::*;
use greenroom::testkit::{self, for_seeds};
use greenroom::{Listing, ServiceKey, SlowSubscriber};
use greenroom_support::effort;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::random_ops::rng::SplitMix64;
use crate::support::{secs, settle, sleep};

const MEMBERS: usize = 3;
const STEPS: usize = 25;
const NAMES: [&str; 2] = ["left", "right"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Topic,
    Registration,
    Listings,
}

const KINDS: [Kind; 3] = [Kind::Topic, Kind::Registration, Kind::Listings];

/// Something that an actor can join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    kind: Kind,
    name: &'static str,
}

/// The label of one adapter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Membership {
    member: usize,
    group: Group,
    serial: u64,
}

/// The labels of the adapters that have been sent a message. Each adapter holds a clone.
type Deliveries = Arc<Mutex<Vec<Membership>>>;

/// Joins a group through a new adapter of `actor`, and returns a function that leaves it.
fn join(
    system: &System,
    actor: &ActorRef<Msg>,
    membership: Membership,
    deliveries: &Deliveries,
) -> Leave {
    let deliveries = Arc::clone(deliveries);
    let record = move || {
        deliveries.lock().push(membership);
        Msg::Ignore
    };

    let Group { kind, name } = membership.group;
    let key = ServiceKey::<()>::new(name);
    let receptionist = system.receptionist();
    match kind {
        Kind::Topic => {
            let adapter = actor.adapt(move |()| record());
            let topic = system.topic(name).expect("the topic opens");
            topic.subscribe(&adapter, SlowSubscriber::Miss);

            // Without a handle, only its subscribers keep the topic.
            let system = system.clone();
            Box::new(move || {
                let topic = system.topic(name).expect("the topic opens");
                topic.unsubscribe(&adapter);
            })
        }
        Kind::Registration => {
            let adapter = actor.adapt(move |()| record());
            assert!(receptionist.register(&key, &adapter));
            Box::new(move || receptionist.deregister(&key, &adapter))
        }
        Kind::Listings => {
            let adapter = actor.adapt(move |_: Listing<()>| record());
            assert!(receptionist.subscribe(&key, &adapter));
            Box::new(move || receptionist.unsubscribe(&key, &adapter))
        }
    }
}

type Leave = Box<dyn FnOnce() + Send>;

/// One step of a `started` hook.
enum StartStep {
    Join(Membership),
    Fail,
    Succeed,
}

enum Msg {
    Ignore,
    Join(Membership),
    Fail,
    Passivate,
}

#[derive(Clone)]
struct Member {
    steps: Arc<tokio::sync::Mutex<mpsc::Receiver<StartStep>>>,
    deliveries: Deliveries,
    exits: Arc<Mutex<BTreeMap<Membership, Leave>>>,
}

impl Member {
    fn join(&self, system: &System, actor: &ActorRef<Msg>, membership: Membership) {
        let leave = join(system, actor, membership, &self.deliveries);
        self.exits.lock().insert(membership, leave);
    }
}

impl Actor for Member {
    type Msg = Msg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let mut steps = self.steps.lock().await;
        loop {
            match steps.recv().await.expect("the test is running") {
                StartStep::Join(membership) => self.join(&ctx.system(), &ctx.myself(), membership),
                StartStep::Fail => return Err(Failure::message("a bad start")),
                StartStep::Succeed => return Ok(()),
            }
        }
    }

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Msg::Ignore => {}
            Msg::Join(membership) => self.join(&ctx.system(), &ctx.myself(), membership),
            Msg::Fail => return Err(Failure::message("injected failure")),
            Msg::Passivate => ctx.passivate(),
        }
        Ok(())
    }
}

struct World {
    system: System,
    rng: SplitMix64,
    /// What all instances share. Only one of them starts at a time.
    template: Member,
    steps: mpsc::Sender<StartStep>,
    actors: Vec<ActorRef<Msg>>,
    /// The memberships that a `started` hook has made.
    from_start: BTreeSet<Membership>,
    /// Those that have been left since. A new adapter takes such a place before that of a later
    /// one, which may belong to another of the actor's handlers.
    vacated: Vec<Membership>,
    others: BTreeSet<Membership>,
}

impl World {
    async fn new(system: System, seed: u64) -> Self {
        let (steps, receiver) = mpsc::channel(8);
        let mut world = Self {
            system,
            rng: SplitMix64::new(seed),
            template: Member {
                steps: Arc::new(receiver.into()),
                deliveries: Arc::default(),
                exits: Arc::default(),
            },
            steps,
            actors: Vec::new(),
            from_start: BTreeSet::new(),
            vacated: Vec::new(),
            others: BTreeSet::new(),
        };

        for member in 0..MEMBERS {
            let actor = world.spawn(member).await;
            world.actors.push(actor);
        }

        world
    }

    async fn spawn(&self, member: usize) -> ActorRef<Msg> {
        self.send_step(StartStep::Succeed);
        let template = self.template.clone();
        let spawn = self
            .system
            .spawn(member.to_string(), move || template.clone());
        spawn.await.expect("the member starts")
    }

    fn send_step(&self, step: StartStep) {
        assert!(self.steps.try_send(step).is_ok());
    }

    async fn tell(&self, member: usize, message: Msg) {
        assert!(self.actors[member].try_tell(message).is_ok());
        settle().await;
    }

    fn new_membership(&mut self, member: usize, kinds: &[Kind]) -> Membership {
        let group = Group {
            kind: self.rng.choose(kinds),
            name: self.rng.choose(&NAMES),
        };
        Membership {
            member,
            group,
            serial: self.rng.next_u64(),
        }
    }

    fn new_plan(&mut self, member: usize, kinds: &[Kind]) -> Vec<Membership> {
        let len = if kinds.is_empty() {
            0
        } else {
            self.rng.below(6)
        };
        (0..len)
            .map(|_| self.new_membership(member, kinds))
            .collect()
    }

    async fn step(&mut self) {
        let member = self.rng.below(MEMBERS as u64) as usize;
        match self.rng.below(10) {
            0..5 => self.restart(member).await,
            5 => {
                let membership = self.new_membership(member, &KINDS);
                self.tell(member, Msg::Join(membership)).await;
                self.others.insert(membership);
            }
            6 => {
                let membership = self.new_membership(member, &KINDS);
                self.template
                    .join(&self.system, &self.actors[member], membership);
                self.others.insert(membership);
            }
            7 | 8 => self.leave(),
            _ => {
                self.terminate(member).await;
                self.actors[member] = self.spawn(member).await;
            }
        }

        let expected: Vec<_> = self.from_start.union(&self.others).copied().collect();
        assert_eq!(self.observe().await, expected);
    }

    fn leave(&mut self) {
        let all: Vec<_> = self.from_start.union(&self.others).copied().collect();
        if all.is_empty() {
            return;
        }

        let membership = self.rng.choose(&all);
        let leave = self.template.exits.lock().remove(&membership);
        leave.expect("each membership can be left")();
        self.vacated.extend(self.from_start.take(&membership));
        self.others.remove(&membership);
    }

    async fn terminate(&mut self, member: usize) {
        let actor = &self.actors[member];
        self.rng.choose(&[ActorRef::stop, ActorRef::kill])(actor);
        actor.terminated().await;

        self.from_start.retain(|joined| joined.member != member);
        self.vacated.retain(|joined| joined.member != member);
        self.others.retain(|joined| joined.member != member);
    }

    /// Replaces the instance of `member`, and checks its memberships after each step of that.
    async fn restart(&mut self, member: usize) {
        let plan = self.new_plan(member, &KINDS);
        let kinds: Vec<_> = plan.iter().map(|joined| joined.group.kind).collect();
        let failed_starts = self.rng.choose(&[0, 0, 1, 2]);
        let mut attempts: Vec<_> = (0..failed_starts)
            .map(|_| self.new_plan(member, &kinds))
            .collect();
        attempts.push(plan.clone());

        let end = if self.rng.below(4) == 0 {
            Msg::Passivate
        } else {
            Msg::Fail
        };
        self.tell(member, end).await;
        self.tell(member, Msg::Ignore).await;

        for (index, attempt) in attempts.iter().enumerate() {
            // This is longer than any backoff.
            sleep(secs(60)).await;
            self.check_restart(member, &attempts).await;

            for membership in attempt {
                self.send_step(StartStep::Join(*membership));
                self.check_restart(member, &attempts).await;
            }

            let is_last = index == failed_starts;
            self.send_step(if is_last {
                StartStep::Succeed
            } else {
                StartStep::Fail
            });
        }

        let survives = |old: &Membership| old.member != member || !kinds.contains(&old.group.kind);
        self.from_start.retain(survives);
        self.vacated.retain(survives);
        self.from_start.extend(plan);
    }

    /// Checks that `member` is never in a group less often than both before and after its restart,
    /// nor more often than one start has asked for, and that all else is untouched.
    async fn check_restart(&self, member: usize, attempts: &[Vec<Membership>]) {
        let is_replaceable =
            |joined: &Membership| joined.member == member && !self.others.contains(joined);
        let (replaceable, untouched): (Vec<_>, Vec<_>) =
            self.observe().await.into_iter().partition(is_replaceable);
        let (before, expected): (Vec<_>, Vec<_>) = self
            .from_start
            .union(&self.others)
            .copied()
            .partition(is_replaceable);
        assert_eq!(untouched, expected);

        let mut places = before.clone();
        places.extend(self.vacated.iter().filter(|left| left.member == member));

        for group in all_groups() {
            let count =
                |all: &Vec<Membership>| all.iter().filter(|joined| joined.group == group).count();
            let after = attempts.last().map_or(0, count);
            let most = attempts.iter().map(count).fold(count(&places), usize::max);
            let allowed = count(&before).min(after)..=most;
            assert!(
                allowed.contains(&count(&replaceable)),
                "expected {allowed:?} in {group:?}, got {replaceable:?}"
            );
        }
    }

    /// Sends one message through each group, and returns the adapters that it has reached.
    async fn observe(&self) -> Vec<Membership> {
        settle().await;
        self.template.deliveries.lock().clear();

        let receptionist = self.system.receptionist();
        for name in NAMES {
            let topic = self.system.topic(name).expect("the topic opens");
            topic.publish(()).await;

            let key = ServiceKey::<()>::new(name);
            for actor in receptionist.find(&key) {
                assert!(actor.try_tell(()).is_ok());
            }

            // Subscribers see both changes as one.
            let visitor = self.actors[0].adapt(|()| Msg::Ignore);
            assert!(receptionist.register(&key, &visitor));
            receptionist.deregister(&key, &visitor);
        }

        settle().await;
        let mut reached = self.template.deliveries.lock().clone();
        reached.sort();
        reached
    }
}

fn all_groups() -> impl Iterator<Item = Group> {
    KINDS
        .into_iter()
        .flat_map(|kind| NAMES.map(|name| Group { kind, name }))
}

#[test]
fn memberships_are_neither_repeated_nor_lost_nor_left_behind_under_random_faults() {
    for_seeds(effort::seeds(0..50), |seed| {
        testkit::run(seed, async |system| {
            let mut world = World::new(system, seed).await;
            for _ in 0..STEPS {
                world.step().await;
            }

            for member in 0..MEMBERS {
                world.terminate(member).await;
            }

            world.template.exits.lock().clear();
            settle().await;
            let holders = Arc::strong_count(&world.template.deliveries);
            assert_eq!(holders, 1, "every adapter should have been freed");
        });
    });
}
