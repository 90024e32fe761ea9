//! The actor that runs the generated programs, and records what it observes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::Group;
use greenroom::prelude::*;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::support::sleep;

/// Longer than any slow member needs for its backlog.
const PATIENCE: Duration = Duration::from_mins(10);

pub(super) type Index = usize;

/// Something that a member does with the reference to another, its subject.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Op {
    /// Sends numbered notes, with a pause after each.
    Tell {
        count: u32,
        pause: Duration,
    },
    Ask,
    /// Asks through another member, to which it passes the reference and the reply.
    AskThrough(Index),
    Watch,
    /// Adds the reference to those that the member knows from the next round on.
    Keep,
    /// Adds the subject to a group when the round ends.
    Join(String),
    /// Removes it from a group when the round ends.
    Leave(String),
    /// Lists a group, and sends this many numbered messages to all its members.
    Broadcast(String, u32),
    /// Publishes this many numbered messages to the topic.
    Publish(u32),
    /// Sends the reference to another member, which continues with `then`.
    Pass {
        to: Index,
        then: Vec<Self>,
    },
}

pub(super) const TOPIC: &str = "news";

/// The sender of a published message, and its number.
pub(super) type News = (Index, u32);

/// What a member has observed. The order between senders is open, so it is not recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Observations {
    /// The notes of each sender in their order, and then its termination if it is watched.
    pub(super) from: BTreeMap<Index, Vec<String>>,
    /// The numbers that each sender has sent to a group or the topic, in their order.
    pub(super) channels: BTreeMap<(Index, String), Vec<u32>>,
    /// Everything else, with the number of occurrences.
    pub(super) events: BTreeMap<String, usize>,
}

pub(super) type Log = Arc<Mutex<BTreeMap<Index, Observations>>>;

pub(super) struct Member {
    index: Index,
    /// The time that it needs for a note.
    delay: Duration,
    known: BTreeMap<Index, ActorRef<MemberMsg>>,
    kept: BTreeMap<Index, ActorRef<MemberMsg>>,
    watched: BTreeMap<Index, ActorRef<MemberMsg>>,
    /// The number of notes that it has sent to each member.
    sent: BTreeMap<Index, u32>,
    /// The same for each group, and for the topic.
    announced: BTreeMap<String, u32>,
    joining: Vec<(Group<MemberMsg>, ActorRef<MemberMsg>)>,
    leaving: Vec<(Group<MemberMsg>, ActorRef<MemberMsg>)>,
    log: Log,
}

impl Member {
    pub(super) fn new(index: Index, delay: Duration, log: &Log) -> Self {
        Self {
            index,
            delay,
            known: BTreeMap::new(),
            kept: BTreeMap::new(),
            watched: BTreeMap::new(),
            sent: BTreeMap::new(),
            announced: BTreeMap::new(),
            joining: Vec::new(),
            leaving: Vec::new(),
            log: Arc::clone(log),
        }
    }

    fn record_from(&self, sender: Index, text: String) {
        let mut log = self.log.lock();
        let from = &mut log.entry(self.index).or_default().from;
        from.entry(sender).or_default().push(text);
    }

    /// Returns a function that records an event, also from a task.
    fn recorder(&self) -> impl Fn(String) + Send + use<> {
        let (log, index) = (Arc::clone(&self.log), self.index);
        move |event| {
            let mut log = log.lock();
            let events = &mut log.entry(index).or_default().events;
            *events.entry(event).or_default() += 1;
        }
    }

    async fn run(
        &mut self,
        subject: Index,
        actor: &ActorRef<MemberMsg>,
        ops: Vec<Op>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        for op in ops {
            match op {
                Op::Tell { count, pause } => self.send_notes(subject, actor, count, pause).await?,
                Op::Ask => {
                    let (actor, record) = (actor.clone(), self.recorder());
                    ctx.spawn_task(async move {
                        let answer = actor.identify().timeout(PATIENCE).await;
                        record(format!("{subject} answered {answer:?}"));
                    })?;
                }
                Op::AskThrough(through) => {
                    let (actor, record) = (actor.clone(), self.recorder());
                    let through = self.known[&through].clone();
                    ctx.spawn_task(async move {
                        let asked = through.ask(|reply| MemberMsg::Delegate(actor, reply));
                        let answer = asked.timeout(PATIENCE).await;
                        record(format!("{subject} answered {answer:?} indirectly"));
                    })?;
                }
                Op::Watch => {
                    ctx.watch(actor);
                    self.watched.insert(subject, actor.clone());
                }
                Op::Keep => drop(self.kept.insert(subject, actor.clone())),
                Op::Join(name) => self
                    .joining
                    .push((ctx.system().group(name)?, actor.clone())),
                Op::Leave(name) => self
                    .leaving
                    .push((ctx.system().group(name)?, actor.clone())),
                Op::Broadcast(name, count) => {
                    self.broadcast(&ctx.system().group(name)?, count).await;
                }
                Op::Publish(count) => {
                    let topic = ctx.system().topic::<News>(TOPIC)?;
                    for _ in 0..count {
                        topic.publish((self.index, self.next_number(TOPIC))).await;
                    }
                }
                Op::Pass { to, then } => {
                    let passed = self.known[&to].meet(subject, actor.clone(), then);
                    passed.timeout(PATIENCE).await?;
                }
            }
        }

        Ok(())
    }

    fn next_number(&mut self, channel: &str) -> u32 {
        let number = self.announced.entry(channel.to_owned()).or_default();
        *number += 1;
        *number
    }

    async fn broadcast(&mut self, group: &Group<MemberMsg>, count: u32) {
        let (name, members) = (group.name(), group.members());
        let known: Vec<_> = self
            .known
            .iter()
            .filter_map(|(index, known)| members.contains(known).then_some(*index))
            .collect();
        self.recorder()(format!("{name} has {}, with {known:?}", members.len()));

        for _ in 0..count {
            let (sender, number) = (self.index, self.next_number(name));
            let message = || MemberMsg::Hear(sender, name.to_owned(), number);
            group.broadcast(message).await;
        }
    }

    async fn send_notes(
        &mut self,
        subject: Index,
        actor: &ActorRef<MemberMsg>,
        count: u32,
        pause: Duration,
    ) -> ActorResult {
        for _ in 0..count {
            let sent = self.sent.entry(subject).or_default();
            *sent += 1;
            actor.note(self.index, *sent).timeout(PATIENCE).await?;

            if !pause.is_zero() {
                sleep(pause).await;
            }
        }

        Ok(())
    }
}

#[actor(pub(super), remote = "test/member@1")]
impl Member {
    #[message]
    async fn note(&mut self, sender: Index, number: u32) {
        self.record_from(sender, number.to_string());

        if !self.delay.is_zero() {
            sleep(self.delay).await;
        }
    }

    #[message]
    fn hear(&self, sender: Index, channel: String, number: u32) {
        let mut log = self.log.lock();
        let channels = &mut log.entry(self.index).or_default().channels;
        channels.entry((sender, channel)).or_default().push(number);
    }

    #[message]
    fn identify(&self) -> Index {
        self.index
    }

    #[message]
    async fn delegate(&self, actor: ActorRef<MemberMsg>, reply: Reply<Index>) -> ActorResult {
        let message = MemberMsg::Answer(reply);
        Ok(actor.tell(message).timeout(PATIENCE).await?)
    }

    #[message]
    fn answer(&self, reply: Reply<Index>) {
        reply.send(self.index);
    }

    #[message]
    async fn meet(
        &mut self,
        subject: Index,
        actor: ActorRef<MemberMsg>,
        then: Vec<Op>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let equal: Vec<_> = self
            .known
            .iter()
            .filter_map(|(index, known)| (*known == actor).then_some(*index))
            .collect();
        let is_myself = actor == ctx.myself();
        self.recorder()(format!("met {subject}: {equal:?}, {is_myself}"));

        self.run(subject, &actor, then, ctx).await
    }

    /// Starts a part of a round.
    #[message]
    async fn start(
        &mut self,
        subject: Index,
        ops: Vec<Op>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let actor = self.known[&subject].clone();
        self.run(subject, &actor, ops, ctx).await
    }

    #[message]
    fn end_round(&mut self, forget: Vec<Index>) {
        for (group, actor) in self.joining.drain(..) {
            group.join(&actor);
        }
        for (group, actor) in self.leaving.drain(..) {
            group.leave(&actor);
        }

        self.known.append(&mut self.kept);
        self.known.retain(|index, _| !forget.contains(index));
    }

    /// Sends a last note to each member that it knows, and stops.
    #[message]
    async fn say_goodbye(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for (subject, actor) in self.known.clone() {
            self.send_notes(subject, &actor, 1, Duration::ZERO).await?;
        }

        ctx.stop();
        Ok(())
    }

    #[signal]
    fn on_signal(&mut self, signal: Signal) {
        if let Signal::Terminated(terminated) = signal {
            let mut watched = self.watched.iter();
            let subject = watched.find(|(_, actor)| actor.id() == terminated.id);
            self.record_from(*subject.expect("it was watched").0, "terminated".to_owned());
        }
    }
}
