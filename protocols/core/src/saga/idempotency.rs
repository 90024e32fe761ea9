//! [`IdempotencyTable`]: what the receiver of steps remembers, so that it does each of them once.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::key::IdempotencyKey;

/// What the receiver of steps remembers, so that it does each of them once. It is to be kept
/// together with what the steps change, in one write; and it forgets by itself what nobody will ask
/// for again.
///
/// ```
/// use greenroom_protocols_core::saga::{IdempotencyKey, IdempotencyTable};
///
/// # let key = IdempotencyKey {
/// #     executor: "trips".into(), saga: 7, step: "hotel".into(), epoch: 1, watermark: 8, open_below_watermark: vec![7]
/// # };
/// # let demo = async {
/// let (mut rooms, mut receipts) = (1, IdempotencyTable::default());
/// for attempt in 0..3 {
///     let reserve = async {
///         rooms -= 1;
///         Ok(rooms)
///     };
///     assert_eq!(receipts.execute_once(&key, reserve).await, Ok(0));
/// }
/// for attempt in 0..3 {
///     let free = async |_room| Ok(rooms += 1);
///     assert_eq!(receipts.compensate(&key, free).await, Ok(()));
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
    /// What has become of which step of which saga.
    outcomes: BTreeMap<(u64, String), Result<R, String>>,
}

/// Why a receiver has not done a step.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ReceiverError {
    /// It refuses, and will for ever.
    #[error("{0}")]
    Refused(String),
    /// It could not be undone, and has to be tried again.
    #[error("it can't be undone now: {0}")]
    CompensationFailed(String),
    /// Somebody else runs the saga by now, or it is over.
    #[error("the saga is over, or somebody else runs it now")]
    Stale,
}

impl<R> Default for IdempotencyTable<R> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<R: Clone> IdempotencyTable<R> {
    /// What is known for the executor of this step, unless it is too late for that.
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
            (state.watermark, state.open_below_watermark) = (
                key.watermark,
                key.open_below_watermark.iter().copied().collect(),
            );
            let ExecutorState {
                watermark: mark,
                open_below_watermark: open,
                ..
            } = state;
            state
                .outcomes
                .retain(|(saga, _), _| *saga >= *mark || open.contains(saga));
        }
        Ok(state)
    }

    /// Does a step, unless it was done or refused before: then it says the same again.
    ///
    /// # Errors
    ///
    /// [`ReceiverError`]
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing is remembered, and what `act` has done by then is to be dropped too.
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

    /// What has become of a step.
    ///
    /// # Errors
    ///
    /// [`ReceiverError`]; it is late if nothing is remembered.
    pub fn outcome(&self, key: &IdempotencyKey) -> Result<R, ReceiverError> {
        let outcomes = self.0.get(&key.executor).map(|state| &state.outcomes);
        let outcome = outcomes.and_then(|outcomes| outcomes.get(&(key.saga, key.step.clone())));
        outcome.map_or(Err(ReceiverError::Stale), |result| {
            result.clone().map_err(ReceiverError::Refused)
        })
    }

    /// Says what has become of a step, and if nothing has, refuses it for ever.
    ///
    /// # Errors
    ///
    /// [`ReceiverError`]
    pub fn resolve_or_reject(&mut self, key: &IdempotencyKey) -> Result<R, ReceiverError> {
        let entry = self
            .executor_state(key)?
            .outcomes
            .entry((key.saga, key.step.clone()));
        let refused = || Err("it was asked whether it is done, and was not".to_owned());
        entry
            .or_insert_with(refused)
            .clone()
            .map_err(ReceiverError::Refused)
    }

    /// Undoes a step, if there is anything to undo. From then on it is refused.
    ///
    /// # Errors
    ///
    /// [`ReceiverError`]: it is [late](ReceiverError::Late), or `undo` has failed, and is to be called again.
    ///
    /// # Cancel safety
    ///
    /// As of [`perform`](Self::perform).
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
        let compensated = Err("it was undone".to_owned());
        self.executor_state(key)?
            .outcomes
            .insert(step_key, compensated);
        Ok(())
    }
}
