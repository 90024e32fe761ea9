//! Receiver-side deduplication of saga steps.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::idempotency_key::IdempotencyKey;

/// The step outcomes that a receiver records so that it executes each step at most once.
///
/// Persist the table in the same atomic write as the effects of the steps. Entries of finished
/// sagas are pruned automatically.
///
/// ```
/// use greenroom_protocols_core::saga::{IdempotencyKey, IdempotencyTable};
///
/// # let key = IdempotencyKey {
/// #     executor: "trips".into(), saga: 7, step: "hotel".into(), epoch: 1,
/// #     watermark: 8, open_below_watermark: vec![7],
/// # };
/// # let demo = async {
/// let (mut rooms, mut table) = (1, IdempotencyTable::default());
/// for attempt in 0..3 {
///     let reserve = async {
///         rooms -= 1;
///         Ok(rooms)
///     };
///     assert_eq!(table.execute_once(&key, reserve).await, Ok(0));
/// }
/// for attempt in 0..3 {
///     let release = async |_room| Ok(rooms += 1);
///     assert_eq!(table.compensate(&key, release).await, Ok(()));
/// }
/// assert_eq!(rooms, 1);
/// # };
/// # use std::task::{Context, Waker};
/// # let demo = std::pin::pin!(demo).poll(&mut Context::from_waker(Waker::noop()));
/// # assert!(demo.is_ready());
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyTable<R>(BTreeMap<String, ExecutorState<R>>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ExecutorState<R> {
    epoch: u64,
    watermark: u64,
    open_below_watermark: BTreeSet<u64>,
    /// Step outcomes by saga number and step name.
    outcomes: BTreeMap<(u64, String), Result<R, String>>,
}

/// The reason why a receiver did not execute or compensate a step.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ReceiverError {
    /// The receiver permanently refused the step, for the given reason.
    #[error("{0}")]
    Refused(String),
    /// The compensation failed and must be retried.
    #[error("compensation failed: {0}")]
    CompensationFailed(String),
    /// The saga has finished, or an executor with a later epoch has taken it over.
    #[error("stale request: the saga has finished or a newer executor has taken it over")]
    Stale,
}

impl<R> Default for IdempotencyTable<R> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<R: Clone> IdempotencyTable<R> {
    /// Returns the state kept for the executor that runs the saga of `key`, after recording the
    /// key's epoch and finished sagas. Fails if the saga has finished or the epoch is outdated.
    fn executor_state(
        &mut self,
        key: &IdempotencyKey,
    ) -> Result<&mut ExecutorState<R>, ReceiverError> {
        let state = self.0.entry(key.executor.clone());
        let state = state.or_insert_with(|| ExecutorState {
            epoch: 0,
            watermark: 0,
            open_below_watermark: BTreeSet::new(),
            outcomes: BTreeMap::new(),
        });
        let is_finished =
            key.saga < state.watermark && !state.open_below_watermark.contains(&key.saga);
        if key.epoch < state.epoch || is_finished {
            return Err(ReceiverError::Stale);
        }
        state.epoch = key.epoch;
        if key.watermark > state.watermark {
            // An executor that was restored from a backup can list sagas that have finished. Their
            // outcomes are gone, so reopening them would execute their steps again.
            let open = key.open_below_watermark.iter().copied().filter(|saga| {
                *saga >= state.watermark || state.open_below_watermark.contains(saga)
            });
            (state.watermark, state.open_below_watermark) = (key.watermark, open.collect());
            let ExecutorState {
                watermark,
                open_below_watermark: open,
                ..
            } = state;
            state
                .outcomes
                .retain(|(saga, _), _| *saga >= *watermark || open.contains(saga));
        }
        Ok(state)
    }

    /// Runs `action` and records its outcome. If `key` already has an outcome, returns that
    /// instead.
    ///
    /// # Errors
    ///
    /// Returns [`ReceiverError::Refused`] if `action` fails or the step was already refused or
    /// compensated, and [`ReceiverError::Stale`] if `key` is stale.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, no outcome is recorded, and the caller must discard any partial
    /// effects of `action`.
    pub async fn execute_once(
        &mut self,
        key: &IdempotencyKey,
        action: impl Future<Output = Result<R, String>>,
    ) -> Result<R, ReceiverError> {
        let step_key = (key.saga, key.step.clone());
        let stored = self.executor_state(key)?.outcomes.get(&step_key).cloned();
        let result = match stored {
            Some(stored) => stored,
            None => {
                let result = action.await;
                self.executor_state(key)?
                    .outcomes
                    .insert(step_key, result.clone());
                result
            }
        };
        result.map_err(ReceiverError::Refused)
    }

    /// Returns the recorded outcome of the step that `key` identifies.
    ///
    /// # Errors
    ///
    /// Returns [`ReceiverError::Refused`] if the step was refused or compensated, and
    /// [`ReceiverError::Stale`] if no outcome is recorded.
    pub fn outcome(&self, key: &IdempotencyKey) -> Result<R, ReceiverError> {
        let outcomes = self.0.get(&key.executor).map(|state| &state.outcomes);
        let outcome = outcomes.and_then(|outcomes| outcomes.get(&(key.saga, key.step.clone())));
        outcome.map_or(Err(ReceiverError::Stale), |result| {
            result.clone().map_err(ReceiverError::Refused)
        })
    }

    /// Returns the recorded outcome of a step. If there is none, permanently refuses the step.
    ///
    /// # Errors
    ///
    /// Returns [`ReceiverError::Refused`] if the step was never executed, was refused or was
    /// compensated, and [`ReceiverError::Stale`] if `key` is stale.
    pub fn resolve_or_reject(&mut self, key: &IdempotencyKey) -> Result<R, ReceiverError> {
        let entry = self
            .executor_state(key)?
            .outcomes
            .entry((key.saga, key.step.clone()));
        let refused = || Err("step was rejected before it was executed".to_owned());
        entry
            .or_insert_with(refused)
            .clone()
            .map_err(ReceiverError::Refused)
    }

    /// Runs `compensation` on the step's result if the step was executed, and refuses the step from
    /// then on.
    ///
    /// # Errors
    ///
    /// Returns [`ReceiverError::Stale`] if `key` is stale, and
    /// [`ReceiverError::CompensationFailed`] if `compensation` fails, in which case the call must
    /// be retried.
    ///
    /// # Cancel safety
    ///
    /// The same as for [`execute_once`](Self::execute_once).
    pub async fn compensate<F: Future<Output = Result<(), String>>>(
        &mut self,
        key: &IdempotencyKey,
        compensation: impl FnOnce(R) -> F,
    ) -> Result<(), ReceiverError> {
        let step_key = (key.saga, key.step.clone());
        if let Some(Ok(result)) = self.executor_state(key)?.outcomes.get(&step_key) {
            compensation(result.clone())
                .await
                .map_err(ReceiverError::CompensationFailed)?;
        }
        let compensated = Err("step was compensated".to_owned());
        self.executor_state(key)?
            .outcomes
            .insert(step_key, compensated);
        Ok(())
    }
}
