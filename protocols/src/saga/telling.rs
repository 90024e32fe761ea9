//! What a [`Service`] and others tell each other of sagas.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::prelude::*;
use greenroom_protocols_core::saga::Progress;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::service::{Known, Service, forget};
use crate::sealed::Sealed;

/// Of so many sagas that have ended it is known how, and of all whose end somebody may not know.
const ENDED: usize = 10_000;

/// Of so many sagas others are asked at a time.
const REMINDED: usize = 100;

/// What one service knows of a saga, for all others.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct News(pub(super) Sealed<Arc<Word>>);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Word {
    id: String,
    /// Of the plan.
    fingerprint: u32,
    input: Bytes,
    progress: Progress<Bytes>,
    /// Whose word this is: that of who does these steps.
    by: BTreeSet<usize>,
    /// Whether the end is written down there.
    is_over: bool,
    /// Whether it wants to hear more.
    asks: bool,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Service<I> {
    pub(super) async fn tell(&self, id: &str, asks: bool) {
        let Some(known) = self.sagas.get(id) else {
            return;
        };
        let word = Word {
            id: id.to_owned(),
            fingerprint: self.plan.definition.fingerprint(),
            input: known.head.input.clone(),
            progress: known.head.progress.clone(),
            by: self.own.clone(),
            is_over: known.head.is_over,
            asks,
        };
        self.topic.publish(News(Sealed(Arc::new(word)))).await;
    }

    pub(super) async fn hear(&mut self, word: Word, ctx: &mut Context<Self>) -> ActorResult {
        if word.fingerprint != self.plan.definition.fingerprint() {
            tracing::warn!(saga = word.id, "another service has another plan for it");
            return Ok(());
        }
        let is_own = word.by == self.own;
        let is_unknown = !self.sagas.contains_key(&word.id);
        if is_unknown && word.is_over {
            // It was forgotten here, since all knew its end.
            if word.asks && !is_own {
                let (by, asks) = (self.own.clone(), false);
                let answer = Word { by, asks, ..word };
                self.topic.publish(News(Sealed(Arc::new(answer)))).await;
            }
            return Ok(());
        }
        if is_unknown {
            match self.plan.decode_input(&word.id, &word.input) {
                Ok(input) => self.begin(&word.id, word.input.clone(), input, ctx)?,
                Err(error) => {
                    tracing::error!(saga = word.id, %error, "its input can't be read here");
                    return Ok(());
                }
            }
        }
        let Some(known) = self.sagas.get_mut(&word.id) else {
            return Ok(());
        };
        known.is_quiet &= is_own;
        if word.is_over {
            known.told.extend(&word.by);
        }
        let is_new = known.head.progress.merge(&word.progress);
        let knows_more = word.progress.clone().merge(&known.head.progress);
        if word.asks && !is_own && (knows_more || known.head.is_over) {
            self.tell(&word.id, false).await;
        }
        match is_new || is_unknown {
            true => self.go_on(&word.id, ctx),
            false => Ok(()),
        }
    }

    /// The end of a saga is written down here.
    pub(super) async fn over(&mut self, id: String) -> ActorResult {
        if let Some(known) = self.sagas.get_mut(&id)
            && let Some(end) = known.head.progress.end()
        {
            known.head.is_over = true;
            known.told.extend(&self.own);
            known.waiting.drain(..).for_each(|it| it.send(Some(end)));
            self.executor.end(known.number);
        }
        self.tell(&id, false).await;
        self.ended.push_back(id);
        let all = self.plan.definition.steps().count();
        let is_known = |id: &String| self.sagas.get(id).is_none_or(|it| it.told.len() == all);
        if self.ended.len() > ENDED
            && self.ended.front().is_some_and(is_known)
            && let Some(oldest) = self.ended.pop_front()
            && let Some(Known { number, .. }) = self.sagas.remove(&oldest)
            && !self.executor.is_last(number)
        {
            forget(&self.journal, number).await?;
        }
        Ok(())
    }

    /// Asks others of sagas that don't get on, or whose end they may not know.
    pub(super) async fn remind(&mut self) {
        let all = self.plan.definition.steps().count();
        let is_settled = |it: &Known<I>| it.head.is_over && it.told.len() == all;
        let last = Bound::Excluded(&self.reminded);
        let next = self.sagas.range::<String, _>((last, Bound::Unbounded));
        let sagas = next.chain(self.sagas.range::<String, _>(..=&self.reminded));
        let quiet = sagas.filter(|(_, it)| it.is_kept && it.is_quiet && !is_settled(it));
        let quiet: Vec<_> = quiet.map(|(id, _)| id.clone()).take(REMINDED).collect();
        self.sagas.values_mut().for_each(|it| it.is_quiet = true);
        if let Some(last) = quiet.last() {
            self.reminded.clone_from(last);
        }
        for id in quiet {
            self.tell(&id, true).await;
        }
    }
}
