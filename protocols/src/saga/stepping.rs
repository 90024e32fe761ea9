//! How a [`Service`] does and undoes its own steps.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::prelude::*;
use greenroom_protocols_core::saga::{Fact, Key, Kind, Move};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::call::{Call, Kept, StepError};
use super::plan::Plan;
use super::service::{FACTS, Head, Known, SAGAS, STEPS, Service, Told, write};
use crate::journal::Batch;

/// So many steps are under way at a time; the others wait.
const MOST: usize = 2_000;

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Service<I> {
    /// Does what is to be done by now.
    pub(super) fn go_on(&mut self, id: &str, ctx: &mut Context<Self>) -> ActorResult {
        let Some(known) = self.sagas.get_mut(id) else {
            return Ok(());
        };
        let definition = &self.plan.definition;
        if known.head.progress.end().is_some() {
            if std::mem::replace(&mut known.ends, true) {
                return Ok(());
            }
            let head = Head {
                is_over: true,
                ..known.head.clone()
            };
            let mut batch = Batch::default();
            batch.put(SAGAS, known.number, postcard::to_allocvec(&head)?);
            return write(&self.journal, batch, Told::Over(id.to_owned()), ctx);
        }
        for &step in &self.own {
            let next = known.head.progress.next(definition, step);
            let Some(next) = next.filter(|_| known.is_kept && known.busy.insert(step)) else {
                continue;
            };
            if self.busy == MOST {
                let soon = self.began.elapsed() + self.plan.settings.pause;
                self.again.set((id.to_owned(), step), soon);
                continue;
            }
            self.busy += 1;
            let key = self.executor.key(known.number, definition.name_of(step));
            act(&self.plan, known, key, (step, next), ctx)?;
        }
        self.wait(ctx)
    }

    /// Sees to it that what is to be tried again is.
    pub(super) fn wait(&self, ctx: &mut Context<Self>) -> ActorResult {
        if let Some(due) = self.again.next() {
            let after = due.saturating_sub(self.began.elapsed());
            ctx.set_timer("again", after, Told::Due)?;
        }
        Ok(())
    }

    /// What comes of an attempt, and whether it is tried again.
    pub(super) fn came(
        &mut self,
        id: String,
        step: usize,
        of: Move,
        result: Result<Bytes, StepError>,
        kept: &Kept,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        self.busy -= 1;
        let Some(known) = self.sagas.get_mut(&id) else {
            return Ok(());
        };
        let is_retriable = self.plan.definition.kind_of(step) == Some(Kind::Retriable);
        let fact = match (of, result) {
            (Move::Do, Ok(result)) => Fact::Done(result),
            (Move::Undo, Ok(_)) => Fact::Undone,
            (Move::Do, Err(StepError::Refused(_))) if !is_retriable => Fact::Undone,
            (_, Err(error)) => {
                tracing::debug!(saga = id, step, %error, "a step of a saga");
                known.attempts += 1;
                let pause = self.plan.settings.pause * (1 << known.attempts.min(10));
                self.again.set((id, step), self.began.elapsed() + pause);
                return self.wait(ctx);
            }
        };
        let mut batch = std::mem::take(&mut *kept.lock());
        let place = (known.number << STEPS) + step as u64;
        batch.put(FACTS, place, postcard::to_allocvec(&fact)?);
        write(&self.journal, batch, Told::Written(id, step, fact), ctx)
    }
}

/// Does or undoes an own step.
fn act<I: Serialize + DeserializeOwned + Send + Sync + 'static>(
    plan: &Plan<I>,
    known: &Known<I>,
    key: Key,
    (step, next): (usize, Move),
    ctx: &mut Context<Service<I>>,
) -> ActorResult {
    let (names, progress) = (plan.definition.steps().enumerate(), &known.head.progress);
    let result = |(step, name): (usize, &str)| match progress.get(step) {
        Some(Fact::Done(result)) => Some((name.to_owned(), result.clone())),
        _ => None,
    };
    let results = Arc::new(names.filter_map(result).collect());
    let kept = Kept::default();
    let call = Call::new(
        Arc::clone(&known.input),
        Arc::new(key),
        results,
        Arc::clone(&kept),
        plan.version,
    );
    let kind = plan.definition.kind_of(step);
    let actions = &plan.steps[step];
    let id = known.head.id.clone();
    let came = move |result: Result<Result<Result<Bytes, StepError>, Elapsed>, Failure>| {
        let unknown = |why: String| Err(StepError::Unknown(why));
        let result = result.map(|it| it.unwrap_or_else(|late| unknown(late.to_string())));
        let result = result.unwrap_or_else(|failure| unknown(failure.to_string()));
        Told::Came(id, step, next, result, kept)
    };
    let patience = plan.settings.patience;
    match next {
        Move::Do => ctx.pipe_to_self(timeout(patience, (actions.perform)(call)), came)?,
        // It was not begun, or all before it would have to stay.
        Move::Undo if kind != Some(Kind::Compensatable) => {
            ctx.pipe_to_self(ready(Ok(Ok(Bytes::new()))), came)?
        }
        Move::Undo => {
            let undo = (actions.undo)(call);
            let undo = async { undo.await.map(|()| Bytes::new()) };
            ctx.pipe_to_self(timeout(patience, undo), came)?
        }
    };
    Ok(())
}
