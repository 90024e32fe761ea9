//! [`Desk`]: begins sagas, each once, and knows how they have ended.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::prelude::*;
use greenroom::supervision::ChildKind;
use greenroom_protocols_core::saga::{End, Input, Record, Saga};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::executor::Executor;
use super::history::{self, Event, Written};
use super::input::{SagaInput, warn_unreadable};
use super::plan::Plan;
use super::run::{Head, RECORDS, Run, SAGAS, owner, records};
use super::sagas::SagaError;
use crate::driver::{Drive, Driver};
use crate::journal::{Batch, Journal, JournalError};

/// Of so many sagas that have ended it is known how. So long a client can ask for the end of one
/// again, and does not begin another.
const ENDED: usize = 10_000;

/// What a desk is told.
pub(super) enum Told<I> {
    /// Somebody wants this saga to be run, and to know its end.
    /// Its input is there as it is written, too.
    Run(String, SagaInput<I>, Vec<u8>, Waiting),
    /// Something happens to a saga. The answer says whether it is open.
    Happens(String, Input<Bytes>, Reply<bool>),
    /// Somebody wants to know which have not ended.
    InFlight(Reply<Vec<Open>>),
    /// Somebody wants to know what has happened to this one.
    History(String, Reply<Option<Vec<Event>>>),
    Ended(String, End),
    /// This step of a saga can't be undone.
    Stuck(String, String),
    /// The actor of this saga is no more.
    Gone(String),
}

/// Who waits for the end of a saga. There is none for another input.
pub(super) type Waiting = Reply<Option<End>>;

/// A saga that has not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Open {
    /// Which one.
    pub id: String,
    /// Its steps that can't be undone: somebody has to look after them, and to
    /// [resume](super::Sagas::resume).
    pub stuck: Vec<String>,
}

/// What was found of a saga: its number, and what it has written down, if it has not ended.
pub(super) type Found = (u64, Head, Vec<Record<Bytes>>);

/// Begins sagas, each once.
pub(super) struct Desk<I: Send + Sync + 'static> {
    /// The first one is for new sagas.
    plans: Vec<Arc<Plan<I>>>,
    executor: Arc<Executor>,
    journal: Journal,
    /// What was found in the journal.
    found: Vec<Found>,
    sagas: BTreeMap<String, Known<I>>,
    /// Those that have ended, in their order.
    ended: VecDeque<String>,
}

struct Known<I: Send + Sync + 'static> {
    number: u64,
    /// None, if it had ended before its plan was given up.
    plan: Option<Arc<Plan<I>>>,
    /// The digest of its input. `None` if it has ended and the input no longer decodes.
    input: Option<u64>,
    state: State<I>,
    waiting: Vec<Waiting>,
    stuck: BTreeSet<String>,
}

enum State<I: Send + Sync + 'static> {
    Runs(ActorRef<Drive<Run<I>>>),
    Ended(End),
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Desk<I> {
    pub(super) const fn new(
        plans: Vec<Arc<Plan<I>>>,
        executor: Arc<Executor>,
        journal: Journal,
        found: Vec<Found>,
    ) -> Self {
        Self {
            plans,
            executor,
            journal,
            found,
            sagas: BTreeMap::new(),
            ended: VecDeque::new(),
        }
    }

    /// The plan with which a saga was begun.
    fn plan(&self, head: &Head) -> Option<Arc<Plan<I>>> {
        let is_its_own = |it: &&Arc<Plan<I>>| it.definition.fingerprint() == head.fingerprint;
        self.plans.iter().find(is_its_own).cloned()
    }

    /// Begins a saga, or goes on with what it has written down.
    async fn start(
        &mut self,
        (number, head, written): Found,
        input: SagaInput<I>,
        waiting: Vec<Waiting>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let age = Duration::from_millis(history::now().saturating_sub(head.began));
        let began = Instant::now();
        let began = began.checked_sub(age).unwrap_or(began);
        let plan = self.plan(&head).expect("it was looked for");
        let id = head.id.clone();
        let mut run = Run {
            plan: Arc::clone(&plan),
            executor: Arc::clone(&self.executor),
            journal: self.journal.clone(),
            desk: ctx.myself(),
            number,
            head,
            input: Arc::new(input.value),
            // More than was written, however it was put together.
            next: written.len() as u64,
            results: Arc::default(),
            kept: BTreeMap::new(),
        };
        written.iter().for_each(|record| run.note(record));
        let definition = Arc::clone(&plan.definition);
        let saga = Saga::open(began.elapsed(), definition, written, plan.settings.clone());
        let mut driver = Some(Driver::since(began, saga, run));
        let driver = move || driver.take().expect("it is started once");
        let actor = ctx.spawn(format!("saga-{number}"), driver);
        let actor = actor.kind(ChildKind::Temporary).await?;
        ctx.watch_with(&actor, Told::Gone(id.clone()));
        let known = Known {
            number,
            plan: Some(plan),
            input: Some(input.digest),
            state: State::Runs(actor),
            waiting,
            stuck: BTreeSet::new(),
        };
        self.sagas.insert(id, known);
        Ok(())
    }

    async fn run(
        &mut self,
        id: String,
        (input, written): (SagaInput<I>, Vec<u8>),
        waiting: Waiting,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let Some(known) = self.sagas.get_mut(&id) else {
            let head = Head {
                id,
                fingerprint: self.plans[0].definition.fingerprint(),
                input: written,
                began: history::now(),
                end: None,
            };
            let new = (self.executor.begin(), head, Vec::new());
            return self.start(new, input, vec![waiting], ctx).await;
        };
        match known.state {
            _ if known.input != Some(input.digest) => waiting.send(None),
            State::Ended(end) => waiting.send(Some(end)),
            State::Runs(_) => known.waiting.push(waiting),
        }
        Ok(())
    }

    async fn end(&mut self, id: String, end: End) -> ActorResult {
        if let Some(known) = self.sagas.get_mut(&id) {
            known.state = State::Ended(end);
            known.waiting.drain(..).for_each(|it| it.send(Some(end)));
            self.executor.end(known.number);
            self.ended.push_back(id);
        }
        if self.ended.len() > ENDED
            && let Some(oldest) = self.ended.pop_front()
            && let Some(Known { number, .. }) = self.sagas.remove(&oldest)
            // By that the next life knows which numbers were given.
            && !self.executor.is_last(number)
        {
            let mut batch = Batch::default();
            batch.remove(SAGAS, number..=number);
            batch.remove(RECORDS, records(number));
            // Should that be lost, it is known for longer.
            drop(self.journal.begin(batch).await?);
        }
        Ok(())
    }

    /// Looks up what has happened to a saga.
    fn history(
        &self,
        id: &str,
        reply: Reply<Option<Vec<Event>>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let known = self.sagas.get(id);
        let Some((number, plan)) = known.and_then(|it| Some((it.number, it.plan.clone()?))) else {
            reply.send(None);
            return Ok(());
        };
        let journal = self.journal.clone();
        ctx.spawn_task(async move {
            let written = written(&journal, number)
                .await
                .unwrap_or_default()
                .into_iter();
            let events = written.flat_map(|it| it.events(&plan.definition));
            reply.send(Some(events.collect()));
        })?;
        Ok(())
    }
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Actor for Desk<I> {
    type Msg = Told<I>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for found in std::mem::take(&mut self.found) {
            let (number, head, _) = &found;
            let input = self.plans[0].decode_input(&head.id, &head.input);
            match head.end {
                Some(end) => {
                    let known = Known {
                        number: *number,
                        plan: self.plan(head),
                        input: input.inspect_err(warn_unreadable).ok().map(|it| it.digest),
                        state: State::Ended(end),
                        waiting: Vec::new(),
                        stuck: BTreeSet::new(),
                    };
                    self.ended.push_back(head.id.clone());
                    self.sagas.insert(head.id.clone(), known);
                }
                None => {
                    self.start(found, input?, Vec::new(), ctx).await?;
                }
            }
        }
        Ok(())
    }

    async fn handle(&mut self, told: Told<I>, ctx: &mut Context<Self>) -> ActorResult {
        match told {
            Told::Run(id, input, written, waiting) => {
                self.run(id, (input, written), waiting, ctx).await
            }
            Told::Happens(id, input, reply) => {
                let is_resume = input == Input::Resume;
                let known = self.sagas.get_mut(&id);
                let told = known.filter(|it| {
                    matches!(&it.state, State::Runs(run)
                        if run.try_tell(Drive::Input(input)).is_ok())
                });
                reply.send(told.is_some());
                if let Some(known) = told.filter(|_| is_resume) {
                    known.stuck.clear();
                }
                Ok(())
            }
            Told::InFlight(reply) => {
                let sagas = self.sagas.iter();
                let open = sagas.filter(|(_, it)| matches!(it.state, State::Runs(..)));
                let open = open.map(|(id, known)| Open {
                    id: id.clone(),
                    stuck: known.stuck.iter().cloned().collect(),
                });
                reply.send(open.collect());
                Ok(())
            }
            Told::Stuck(id, step) => {
                if let Some(known) = self.sagas.get_mut(&id) {
                    known.stuck.insert(step);
                }
                Ok(())
            }
            Told::History(id, reply) => self.history(&id, reply, ctx),
            Told::Ended(id, end) => self.end(id, end).await,
            Told::Gone(id) => match self.sagas.get(&id).map(|it| &it.state) {
                // What it has written down is not known: all begin again with what the journal
                // holds.
                Some(State::Runs(..)) => Err(SagaError::Ended.into()),
                _ => Ok(()),
            },
        }
    }
}

/// What a saga has written down.
async fn written(journal: &Journal, saga: u64) -> Result<Vec<Written>, JournalError> {
    let (mut all, end) = (Vec::new(), Bound::Excluded(records(saga).end));
    let mut next = Bound::Included(records(saga).start);
    loop {
        let some = journal.read(RECORDS, (next, end)).await?;
        let Some((last, _)) = some.last() else {
            return Ok(all);
        };
        next = Bound::Excluded(*last);
        let some = some.iter();
        all.extend(some.filter_map(|(_, it)| postcard::from_bytes(it).ok()));
    }
}

/// What is in a journal: the sagas by their numbers, with their records.
pub(super) async fn found(journal: &Journal) -> Result<Vec<Found>, SagaError> {
    let mut all: BTreeMap<u64, (Head, Vec<Record<Bytes>>)> = BTreeMap::new();
    for (number, head) in journal.read_all(SAGAS).await? {
        all.insert(number, (postcard::from_bytes(&head)?, Vec::new()));
    }
    for (place, written) in journal.read_all(RECORDS).await? {
        let written: Written = postcard::from_bytes(&written)?;
        if let Some((Head { end: None, .. }, before)) = all.get_mut(&owner(place)) {
            before.extend(written.records);
        }
    }
    let all = all.into_iter();
    Ok(all
        .map(|(number, (head, written))| (number, head, written))
        .collect())
}
