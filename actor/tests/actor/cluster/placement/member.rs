//! The actor that runs the generated programs, and records what it observes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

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
    /// Sends the reference to another member, which continues with `then`.
    Pass {
        to: Index,
        then: Vec<Op>,
    },
}

/// What a member has observed. The order between senders is open, so it is not recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Observations {
    /// The notes of each sender in their order, and then its termination if it is watched.
    pub(super) from: BTreeMap<Index, Vec<String>>,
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
                Op::Pass { to, then } => {
                    let passed = self.known[&to].meet(subject, actor.clone(), then);
                    passed.timeout(PATIENCE).await?;
                }
            }
        }

        Ok(())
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
