//! What a [`Service`] and others tell each other of sagas.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::prelude::*;
use greenroom_protocols_core::saga::Progress;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::service::{ChoreographyService, SagaEntry, delete_saga};
use crate::opaque::Opaque;

/// Of so many sagas that have ended it is known how, and of all whose end somebody may not know.
const MAX_FINISHED_SAGAS: usize = 10_000;

/// Of so many sagas others are asked at a time.
const MAX_SYNC_BATCH: usize = 100;

/// What one service knows of a saga, for all others.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ProgressMessage(pub(super) Opaque<Arc<ProgressUpdate>>);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ProgressUpdate {
    id: String,
    /// Of the plan.
    fingerprint: u32,
    input: Bytes,
    progress: Progress<Bytes>,
    /// Whose word this is: that of who does these steps.
    sender_steps: BTreeSet<usize>,
    /// Whether the end is written down there.
    is_finished: bool,
    /// Whether it wants to hear more.
    wants_reply: bool,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> ChoreographyService<I> {
    pub(super) async fn publish_progress(&self, id: &str, wants_reply: bool) {
        let Some(entry) = self.sagas.get(id) else {
            return;
        };
        let update = ProgressUpdate {
            id: id.to_owned(),
            fingerprint: self.definition.graph.fingerprint(),
            input: entry.header.input.clone(),
            progress: entry.header.progress.clone(),
            sender_steps: self.own_steps.clone(),
            is_finished: entry.header.is_finished,
            wants_reply,
        };
        self.topic
            .publish(ProgressMessage(Opaque(Arc::new(update))))
            .await;
    }

    pub(super) async fn handle_progress(
        &mut self,
        update: ProgressUpdate,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        if update.fingerprint != self.definition.graph.fingerprint() {
            tracing::warn!(saga = update.id, "another service has another plan for it");
            return Ok(());
        }
        let is_own = update.sender_steps == self.own_steps;
        let is_unknown = !self.sagas.contains_key(&update.id);
        if is_unknown && update.is_finished {
            // It was forgotten here, since all knew its end.
            if update.wants_reply && !is_own {
                let (sender_steps, wants_reply) = (self.own_steps.clone(), false);
                let reply = ProgressUpdate {
                    sender_steps,
                    wants_reply,
                    ..update
                };
                self.topic
                    .publish(ProgressMessage(Opaque(Arc::new(reply))))
                    .await;
            }
            return Ok(());
        }
        if is_unknown {
            match self.definition.decode_input(&update.id, &update.input) {
                Ok(input) => self.start_saga(&update.id, update.input.clone(), input, ctx)?,
                Err(error) => {
                    tracing::error!(saga = update.id, %error, "its input can't be read here");
                    return Ok(());
                }
            }
        }
        let Some(entry) = self.sagas.get_mut(&update.id) else {
            return Ok(());
        };
        entry.is_idle &= is_own;
        if update.is_finished {
            entry.acked_steps.extend(&update.sender_steps);
        }
        let is_new = entry.header.progress.merge(&update.progress);
        let is_sender_behind = update.progress.clone().merge(&entry.header.progress);
        if update.wants_reply && !is_own && (is_sender_behind || entry.header.is_finished) {
            self.publish_progress(&update.id, false).await;
        }
        match is_new || is_unknown {
            true => self.advance(&update.id, ctx),
            false => Ok(()),
        }
    }

    /// The end of a saga is written down here.
    pub(super) async fn on_outcome_persisted(&mut self, id: String) -> ActorResult {
        if let Some(entry) = self.sagas.get_mut(&id)
            && let Some(outcome) = entry.header.progress.outcome()
        {
            entry.header.is_finished = true;
            entry.acked_steps.extend(&self.own_steps);
            entry
                .waiters
                .drain(..)
                .for_each(|reply| reply.send(Some(outcome)));
            self.executor.finish_saga(entry.number);
        }
        self.publish_progress(&id, false).await;
        self.finished.push_back(id);
        let step_count = self.definition.graph.steps().count();
        let is_acked_by_all = |id: &String| {
            self.sagas
                .get(id)
                .is_none_or(|entry| entry.acked_steps.len() == step_count)
        };
        if self.finished.len() > MAX_FINISHED_SAGAS
            && self.finished.front().is_some_and(is_acked_by_all)
            && let Some(oldest) = self.finished.pop_front()
            && let Some(SagaEntry { number, .. }) = self.sagas.remove(&oldest)
            && !self.executor.is_latest(number)
        {
            delete_saga(&self.journal, number).await?;
        }
        Ok(())
    }

    /// Asks others of sagas that don't get on, or whose end they may not know.
    pub(super) async fn sync_idle_sagas(&mut self) {
        let step_count = self.definition.graph.steps().count();
        let is_acked_by_all = |entry: &SagaEntry<I>| {
            entry.header.is_finished && entry.acked_steps.len() == step_count
        };
        let last = Bound::Excluded(&self.sync_cursor);
        let next = self.sagas.range::<String, _>((last, Bound::Unbounded));
        let sagas = next.chain(self.sagas.range::<String, _>(..=&self.sync_cursor));
        let idle = sagas
            .filter(|(_, entry)| entry.is_persisted && entry.is_idle && !is_acked_by_all(entry));
        let idle: Vec<_> = idle
            .map(|(id, _)| id.clone())
            .take(MAX_SYNC_BATCH)
            .collect();
        self.sagas
            .values_mut()
            .for_each(|entry| entry.is_idle = true);
        if let Some(last) = idle.last() {
            self.sync_cursor.clone_from(last);
        }
        for id in idle {
            self.publish_progress(&id, true).await;
        }
    }
}
