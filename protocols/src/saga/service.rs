//! [`Service`]: does its own steps of sagas that nobody leads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::prelude::*;
use greenroom::{SlowSubscriber, Topic};
use greenroom_machine::Timers;
use greenroom_protocols_core::saga::{Definition, End, Fact, Move, Progress};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::call::{Kept, StepError};
use super::choreography::Standing;
use super::executor::Executor;
use super::input::{SagaInput, warn_unreadable};
use super::plan::Plan;
use super::sagas::SagaError;
use super::telling::News;
use crate::journal::{Batch, Journal};

/// On this shelf is each saga, by its number.
pub(super) const SAGAS: u8 = 0;
/// On this one what has become of the service's own steps: after the saga's number, the step's.
pub(super) const FACTS: u8 = 1;

pub(super) const STEPS: u32 = 16;

/// How often others are asked whether they know more, if nothing was heard.
const REMIND: Duration = Duration::from_secs(1);

/// What a service is told.
pub(super) enum Told<I> {
    Run(String, SagaInput<I>, Bytes, Reply<Option<End>>),
    News(News),
    /// That there is this saga is durable.
    Begun(String),
    /// This has come of a step.
    Came(String, usize, Move, Result<Bytes, StepError>, Kept),
    /// That is durable.
    Written(String, usize, Fact<Bytes>),
    /// The end of a saga is durable.
    Over(String),
    /// It is time to try steps again.
    Due,
    Remind,
    Open(Reply<Vec<Standing>>),
    Failed(Failure),
}

/// What was found of a saga.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) id: String,
    /// Of the plan with which it was begun.
    pub(super) fingerprint: u32,
    pub(super) input: Bytes,
    pub(super) is_over: bool,
    pub(super) progress: Progress<Bytes>,
}

/// A saga, as this service knows it.
pub(super) struct Known<I> {
    pub(super) number: u64,
    pub(super) input: Arc<I>,
    digest: u64,
    pub(super) head: Head,
    /// The own steps that are under way.
    pub(super) busy: BTreeSet<usize>,
    pub(super) attempts: u32,
    /// Whether it is durable that there is this saga.
    pub(super) is_kept: bool,
    /// Whether its end is being written down.
    pub(super) ends: bool,
    /// The steps of those who have written down the end.
    pub(super) told: BTreeSet<usize>,
    /// Whether nothing was heard of it since the last reminder.
    pub(super) is_quiet: bool,
    pub(super) waiting: Vec<Reply<Option<End>>>,
}

pub(super) struct Service<I: Send + Sync + 'static> {
    pub(super) plan: Plan<I>,
    pub(super) own: BTreeSet<usize>,
    pub(super) executor: Arc<Executor>,
    pub(super) journal: Journal,
    pub(super) topic: Topic<News>,
    pub(super) found: BTreeMap<u64, Head>,
    pub(super) sagas: BTreeMap<String, Known<I>>,
    pub(super) ended: VecDeque<String>,
    /// The names of ended sagas whose input no longer decodes. They must not run again.
    unreadable: BTreeSet<String>,
    /// How many steps are under way, and when which are tried again.
    pub(super) busy: usize,
    pub(super) again: Timers<(String, usize)>,
    pub(super) began: Instant,
    /// The last saga that others were asked about.
    pub(super) reminded: String,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Service<I> {
    pub(super) fn new(
        plan: Plan<I>,
        own: BTreeSet<usize>,
        executor: Arc<Executor>,
        journal: Journal,
        topic: Topic<News>,
        found: BTreeMap<u64, Head>,
    ) -> Self {
        Self {
            plan,
            own,
            executor,
            journal,
            topic,
            found,
            sagas: BTreeMap::new(),
            ended: VecDeque::new(),
            unreadable: BTreeSet::new(),
            busy: 0,
            again: Timers::new(),
            began: Instant::now(),
            reminded: String::new(),
        }
    }

    fn add(&mut self, number: u64, head: Head, input: SagaInput<I>, is_kept: bool) {
        let known = Known {
            number,
            input: Arc::new(input.value),
            digest: input.digest,
            busy: BTreeSet::new(),
            attempts: 0,
            is_kept,
            ends: head.is_over,
            told: BTreeSet::new(),
            is_quiet: false,
            waiting: Vec::new(),
            head,
        };
        self.sagas.insert(known.head.id.clone(), known);
    }

    /// Somebody has begun a saga, here or elsewhere. Nothing is done for it before that is durable,
    /// or nobody might know what to undo.
    pub(super) fn begin(
        &mut self,
        id: &str,
        written: Bytes,
        input: SagaInput<I>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let head = Head {
            id: id.to_owned(),
            fingerprint: self.plan.definition.fingerprint(),
            input: written,
            is_over: false,
            progress: Progress::new(&self.plan.definition),
        };
        let (number, mut batch) = (self.executor.begin(), Batch::default());
        batch.put(SAGAS, number, postcard::to_allocvec(&head)?);
        self.add(number, head, input, false);
        write(&self.journal, batch, Told::Begun(id.to_owned()), ctx)
    }

    /// Returns the id by which services know a saga, or `None` if `name` has another input. The id
    /// includes the digest, so that concurrent starts with different inputs stay separate.
    fn identity(&self, name: &str, digest: u64) -> Option<String> {
        if self.unreadable.contains(name) {
            return None;
        }
        let prefix = format!("{name}#");
        let sagas = self
            .sagas
            .range(prefix.clone()..)
            .take_while(|(id, _)| id.starts_with(&prefix));
        let mut same_name = sagas.filter(|(id, _)| name_of(id) == name).peekable();
        if same_name.peek().is_none() {
            return Some(format!("{prefix}{digest:016x}"));
        }
        same_name
            .find(|(_, saga)| saga.digest == digest)
            .map(|(id, _)| id.clone())
    }

    fn standings(&self) -> Vec<Standing> {
        let open = self.sagas.iter().filter(|(_, it)| !it.head.is_over);
        let standing = |(id, known): (&String, &Known<I>)| {
            let of = |wanted: fn(Option<&Fact<Bytes>>) -> bool| {
                let steps = self.plan.definition.steps().enumerate();
                let steps = steps.filter(|(step, _)| wanted(known.head.progress.get(*step)));
                steps.map(|(_, name)| name.to_owned()).collect()
            };
            Standing {
                id: name_of(id).to_owned(),
                done: of(|it| matches!(it, Some(Fact::Done(_)))),
                undone: of(|it| matches!(it, Some(Fact::Undone))),
                open: of(|it| it.is_none()),
            }
        };
        open.map(standing).collect()
    }
}

/// Writes this down, and tells the service when it is durable.
pub(super) fn write<I: Serialize + DeserializeOwned + Send + Sync + 'static>(
    journal: &Journal,
    batch: Batch,
    then: Told<I>,
    ctx: &mut Context<Service<I>>,
) -> ActorResult {
    let journal = journal.clone();
    let write = async move { journal.write(batch).await };
    ctx.pipe_to_self(write, |written| match written {
        Ok(Ok(())) => then,
        Ok(Err(error)) => Told::Failed(error.into()),
        Err(failure) => Told::Failed(failure),
    })?;
    Ok(())
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Actor for Service<I> {
    type Msg = Told<I>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.topic
            .subscribe_as(ctx, SlowSubscriber::Miss, Told::News)?;
        for (number, head) in std::mem::take(&mut self.found) {
            let (id, is_over) = (head.id.clone(), head.is_over);
            let is_old = head.fingerprint != self.plan.definition.fingerprint();
            let input = match self.plan.decode_input(name_of(&id), &head.input) {
                Ok(input) if !is_old => input,
                Err(error) if !is_over => return Err(error.into()),
                Err(error) if !is_old => {
                    warn_unreadable(&error);
                    self.unreadable.insert(name_of(&id).to_owned());
                    continue;
                }
                // It has ended with another plan: nobody asks for it any more.
                _ if self.executor.is_last(number) => continue,
                _ => {
                    forget(&self.journal, number).await?;
                    continue;
                }
            };
            self.add(number, head, input, true);
            match is_over {
                true => self.ended.push_back(id),
                false => {
                    self.tell(&id, true).await;
                    self.go_on(&id, ctx)?;
                }
            }
        }
        ctx.set_interval("remind", REMIND, || Told::Remind)?;
        Ok(())
    }

    async fn handle(&mut self, told: Told<I>, ctx: &mut Context<Self>) -> ActorResult {
        match told {
            Told::Run(name, input, written, reply) => {
                let Some(id) = self.identity(&name, input.digest) else {
                    reply.send(None);
                    return Ok(());
                };
                if !self.sagas.contains_key(&id) {
                    self.begin(&id, written, input, ctx)?;
                }
                if let Some(known) = self.sagas.get_mut(&id) {
                    match known.head.progress.end().filter(|_| known.head.is_over) {
                        Some(end) => reply.send(Some(end)),
                        None => known.waiting.push(reply),
                    }
                }
                Ok(())
            }
            Told::Begun(id) => {
                if let Some(known) = self.sagas.get_mut(&id) {
                    known.is_kept = true;
                }
                self.tell(&id, false).await;
                self.go_on(&id, ctx)
            }
            Told::News(news) => self.hear(Arc::unwrap_or_clone(news.0.0), ctx).await,
            Told::Came(id, step, of, result, kept) => self.came(id, step, of, result, &kept, ctx),
            Told::Written(id, step, fact) => {
                if let Some(known) = self.sagas.get_mut(&id) {
                    known.busy.remove(&step);
                    known.attempts = 0;
                    known.head.progress.learn(step, fact);
                }
                self.tell(&id, false).await;
                self.go_on(&id, ctx)
            }
            Told::Over(id) => self.over(id).await,
            Told::Due => {
                let now = self.began.elapsed();
                while let Some((id, step)) = self.again.pop_due(now) {
                    if let Some(known) = self.sagas.get_mut(&id) {
                        known.busy.remove(&step);
                    }
                    self.go_on(&id, ctx)?;
                }
                self.wait(ctx)
            }
            Told::Remind => {
                self.remind().await;
                Ok(())
            }
            Told::Open(reply) => {
                reply.send(self.standings());
                Ok(())
            }
            Told::Failed(failure) => Err(failure),
        }
    }
}

/// Takes a saga out of a journal. Should that be lost, it is known for longer.
pub(super) async fn forget(journal: &Journal, saga: u64) -> ActorResult {
    let mut batch = Batch::default();
    batch.remove(SAGAS, saga..=saga);
    batch.remove(FACTS, saga << STEPS..(saga + 1) << STEPS);
    drop(journal.begin(batch).await?);
    Ok(())
}

/// The name that somebody gave it.
fn name_of(id: &str) -> &str {
    id.rsplit_once('#').map_or(id, |(name, _)| name)
}

/// What is in a journal: the sagas by their numbers, with what has become of the own steps.
pub(super) async fn found(
    journal: &Journal,
    definition: &Definition,
) -> Result<BTreeMap<u64, Head>, SagaError> {
    let mut all: BTreeMap<u64, Head> = BTreeMap::new();
    for (number, head) in journal.read_all(SAGAS).await? {
        let head: Head = postcard::from_bytes(&head)?;
        if !head.is_over && head.fingerprint != definition.fingerprint() {
            return Err(SagaError::Changed {
                id: name_of(&head.id).to_owned(),
                plan: definition.name().to_owned(),
            });
        }
        all.insert(number, head);
    }
    for (place, fact) in journal.read_all(FACTS).await? {
        let step = place & ((1 << STEPS) - 1);
        if let Some(head) = all.get_mut(&(place >> STEPS)) {
            head.progress
                .learn(step as usize, postcard::from_bytes(&fact)?);
        }
    }
    Ok(all)
}
