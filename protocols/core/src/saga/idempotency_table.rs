//! Receiver-side deduplication of saga steps.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::idempotency_key::IdempotencyKey;

/// The step outcomes that a receiver records so that it executes each step at most once.
///
/// Persist the table in the same atomic write as the effects of the steps. The entries of sagas
/// that have finished or are waiting are pruned automatically.
///
/// The table therefore forgets the steps of a waiting saga. A later compensation still runs once,
/// but must get the step's result from the saga, with `StepContext::output_of`. While very many
/// sagas of a bucket retry, the table keeps the entries of some that have finished in between.
///
/// For the same reason, it does not recognize a saga that a restore has lost and that is started
/// again. A receiver that is not restored with the cluster must store the text of each key instead.
///
/// ```
/// use greenroom_protocols_core::saga::{IdempotencyKey, IdempotencyTable};
///
/// # let key = IdempotencyKey::default();
/// # let demo = async {
/// let mut rooms = 1;
/// let mut table = IdempotencyTable::default();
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
    /// Ascending ranges with the runs that are not known to have ended.
    open_runs: Vec<(u64, u64)>,
    /// Step outcomes by run and step name.
    outcomes: BTreeMap<(u64, String), Result<R, String>>,
}

/// The reason why a receiver did not execute or compensate a step.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReceiverError {
    /// The receiver permanently refused the step, for the given reason.
    #[error("{0}")]
    Refused(String),
    /// The compensation failed and must be retried.
    #[error("compensation failed: {0}")]
    CompensationFailed(String),
    /// The saga has moved on, or an executor with a later epoch has taken it over.
    #[error("stale request: the saga has moved on or a newer executor has taken it over")]
    Stale,
}

impl<R> Default for IdempotencyTable<R> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

fn contains(ranges: &[(u64, u64)], run: u64) -> bool {
    let next = ranges.partition_point(|(_, end)| *end <= run);
    ranges.get(next).is_some_and(|(start, _)| *start <= run)
}

/// Returns the runs that are in both lists of ascending ranges.
fn intersect(ours: &[(u64, u64)], theirs: impl Iterator<Item = (u64, u64)>) -> Vec<(u64, u64)> {
    let mut both = Vec::new();
    let mut last_end = 0;
    for (start, end) in theirs {
        // Keeps the result ascending, whatever a key contains.
        let start = start.max(last_end);
        last_end = end.max(start);

        if start >= end {
            continue;
        }

        let first = ours.partition_point(|(_, our_end)| *our_end <= start);
        for &(our_start, our_end) in &ours[first..] {
            if our_start >= end {
                break;
            }
            both.push((our_start.max(start), our_end.min(end)));
        }
    }

    both
}

impl<R: Clone> IdempotencyTable<R> {
    /// Returns the state kept for the executor that runs the saga of `key`, after recording the
    /// key's epoch and ended runs. Fails if the key's run has ended or its epoch is outdated.
    fn executor_state(
        &mut self,
        key: &IdempotencyKey,
    ) -> Result<&mut ExecutorState<R>, ReceiverError> {
        let state = self
            .0
            .entry(key.executor.clone())
            .or_insert_with(|| ExecutorState {
                epoch: 0,
                open_runs: vec![(0, u64::MAX)],
                outcomes: BTreeMap::new(),
            });

        if key.epoch < state.epoch || !contains(&state.open_runs, key.run) {
            return Err(ReceiverError::Stale);
        }

        state.epoch = key.epoch;

        // A key can list runs that are known to have ended, because it is old, coarse or from a
        // backup. Their outcomes are gone, so reopening them would execute their steps again.
        let listed = key.open_below_watermark.iter().copied();
        let open = intersect(&state.open_runs, listed.chain([(key.watermark, u64::MAX)]));
        if open != state.open_runs {
            state.outcomes.retain(|(run, _), _| contains(&open, *run));
            state.open_runs = open;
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
        let step_key = (key.run, key.step.clone());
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
        let outcome = self
            .0
            .get(&key.executor)
            .and_then(|state| state.outcomes.get(&(key.run, key.step.clone())))
            .ok_or(ReceiverError::Stale)?;
        outcome.clone().map_err(ReceiverError::Refused)
    }

    /// Returns the recorded outcome of a step. If there is none, permanently refuses the step.
    ///
    /// # Errors
    ///
    /// Returns [`ReceiverError::Refused`] if the step was never executed, was refused or was
    /// compensated, and [`ReceiverError::Stale`] if `key` is stale.
    pub fn resolve_or_reject(&mut self, key: &IdempotencyKey) -> Result<R, ReceiverError> {
        let outcome = self
            .executor_state(key)?
            .outcomes
            .entry((key.run, key.step.clone()))
            .or_insert_with(|| Err("step was rejected before it was executed".to_owned()));
        outcome.clone().map_err(ReceiverError::Refused)
    }

    /// Runs `compensation` if the step was executed, and refuses the step from then on.
    ///
    /// `compensation` gets the step's result, or `None` if the saga has waited since the step
    /// completed. The table then no longer has the result, so the saga must send what is needed.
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
        compensation: impl FnOnce(Option<R>) -> F,
    ) -> Result<(), ReceiverError> {
        let step_key = (key.run, key.step.clone());
        let executed = match self.executor_state(key)?.outcomes.get(&step_key) {
            Some(Ok(result)) => Some(Some(result.clone())),
            // The step was executed in an earlier run, whose outcomes are gone.
            None if key.completed_earlier => Some(None),
            Some(Err(_)) | None => None,
        };

        if let Some(result) = executed {
            compensation(result)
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
