//! [`Receipts`]: what the receiver of steps remembers, so that it does each of them once.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::key::Key;

/// What the receiver of steps remembers, so that it does each of them once. It is to be kept
/// together with what the steps change, in one write; and it forgets by itself what nobody will ask
/// for again.
///
/// ```
/// use greenroom_protocols_core::saga::{Key, Receipts};
///
/// # let key = Key {
/// #     executor: "trips".into(), saga: 7, step: "hotel".into(), epoch: 1, mark: 8, open: vec![7]
/// # };
/// # let demo = async {
/// let (mut rooms, mut receipts) = (1, Receipts::default());
/// for attempt in 0..3 {
///     let reserve = async {
///         rooms -= 1;
///         Ok(rooms)
///     };
///     assert_eq!(receipts.perform(&key, reserve).await, Ok(0));
/// }
/// for attempt in 0..3 {
///     let free = async |_room| Ok(rooms += 1);
///     assert_eq!(receipts.undo(&key, free).await, Ok(()));
/// }
/// assert_eq!(rooms, 1);
/// # };
/// # use std::task::{Context, Waker};
/// # let demo = std::pin::pin!(demo).poll(&mut Context::from_waker(Waker::noop()));
/// # assert!(demo.is_ready());
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipts<R>(BTreeMap<String, Executor<R>>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Executor<R> {
    epoch: u64,
    mark: u64,
    open: BTreeSet<u64>,
    /// What has become of which step of which saga.
    known: BTreeMap<(u64, String), Result<R, String>>,
}

/// Why a receiver has not done a step.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum NotDone {
    /// It refuses, and will for ever.
    #[error("{0}")]
    Refused(String),
    /// It could not be undone, and has to be tried again.
    #[error("it can't be undone now: {0}")]
    Stuck(String),
    /// Somebody else runs the saga by now, or it is over.
    #[error("the saga is over, or somebody else runs it now")]
    Late,
}

impl<R> Default for Receipts<R> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<R: Clone> Receipts<R> {
    /// What is known for the executor of this step, unless it is too late for that.
    fn of(&mut self, key: &Key) -> Result<&mut Executor<R>, NotDone> {
        let own = self.0.entry(key.executor.clone());
        let own = own.or_insert_with(|| Executor {
            epoch: 0,
            mark: 0,
            open: BTreeSet::new(),
            known: BTreeMap::new(),
        });
        let is_over = key.saga < own.mark && !own.open.contains(&key.saga);
        if key.epoch < own.epoch || is_over {
            return Err(NotDone::Late);
        }
        own.epoch = key.epoch;
        if key.mark > own.mark {
            (own.mark, own.open) = (key.mark, key.open.iter().copied().collect());
            let Executor { mark, open, .. } = own;
            own.known
                .retain(|(saga, _), _| *saga >= *mark || open.contains(saga));
        }
        Ok(own)
    }

    /// Does a step, unless it was done or refused before: then it says the same again.
    ///
    /// # Errors
    ///
    /// [`NotDone`]
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing is remembered, and what `act` has done by then is to be dropped too.
    pub async fn perform(
        &mut self,
        key: &Key,
        act: impl Future<Output = Result<R, String>>,
    ) -> Result<R, NotDone> {
        let place = (key.saga, key.step.clone());
        let known = self.of(key)?.known.get(&place).cloned();
        let done = match known {
            Some(known) => known,
            None => {
                let done = act.await;
                self.of(key)?.known.insert(place, done.clone());
                done
            }
        };
        done.map_err(NotDone::Refused)
    }

    /// What has become of a step.
    ///
    /// # Errors
    ///
    /// [`NotDone`]; it is late if nothing is remembered.
    pub fn known(&self, key: &Key) -> Result<R, NotDone> {
        let known = self.0.get(&key.executor).map(|it| &it.known);
        let known = known.and_then(|it| it.get(&(key.saga, key.step.clone())));
        known.map_or(Err(NotDone::Late), |it| {
            it.clone().map_err(NotDone::Refused)
        })
    }

    /// Says what has become of a step, and if nothing has, refuses it for ever.
    ///
    /// # Errors
    ///
    /// [`NotDone`]
    pub fn settle(&mut self, key: &Key) -> Result<R, NotDone> {
        let known = self.of(key)?.known.entry((key.saga, key.step.clone()));
        let refused = || Err("it was asked whether it is done, and was not".to_owned());
        known
            .or_insert_with(refused)
            .clone()
            .map_err(NotDone::Refused)
    }

    /// Undoes a step, if there is anything to undo. From then on it is refused.
    ///
    /// # Errors
    ///
    /// [`NotDone`]: it is [late](NotDone::Late), or `undo` has failed, and is to be called again.
    ///
    /// # Cancel safety
    ///
    /// As of [`perform`](Self::perform).
    pub async fn undo<F: Future<Output = Result<(), String>>>(
        &mut self,
        key: &Key,
        undo: impl FnOnce(R) -> F,
    ) -> Result<(), NotDone> {
        let place = (key.saga, key.step.clone());
        if let Some(Ok(done)) = self.of(key)?.known.get(&place) {
            undo(done.clone()).await.map_err(NotDone::Stuck)?;
        }
        let undone = Err("it was undone".to_owned());
        self.of(key)?.known.insert(place, undone);
        Ok(())
    }
}
