//! [`Transactions`]: has several participants do something, or none of them.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use greenroom::codec::{self, CodecError};
use greenroom::supervision::Backoff;
use greenroom::{ActorRef, AskError, Outcome, SpawnError, System};
use greenroom_protocols_core::two_phase::{Aborted, Refusal, Settings};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::book::Place;
use super::caretaker::{Care, Caretaker};
use super::coordinator::{Begin, Chair, Coordinates, Heard};
use super::decisions::Decisions;
use super::parties::{InvalidName, Name, Party, Works, checked};
use crate::driver::Drive;
use crate::journal::Journal;
use crate::log::Log;

/// After a transaction was refused, since others have locked what it needs. They take about a
/// millisecond.
const PAUSE: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_millis(200);

/// Has several participants do something, or none of them, and decides which. Cheap to clone.
#[derive(Clone)]
pub struct Transactions {
    coordinator: ActorRef<Care<Chair>>,
    system: System,
    /// For so long a transaction is begun again.
    patience: Duration,
}

/// Why a transaction was not committed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// This participant can't do its part. Nobody does anything.
    #[error("{by} refuses: {why}")]
    Refused {
        /// Who.
        by: String,
        /// Why.
        why: Refusal,
    },
    /// These have not said in time that they can do their parts. Nobody does anything.
    #[error("there is no word in time of {}", .0.join(", "))]
    Silent(Vec<String>),
    /// There is more to do than there is room for. Nobody does anything.
    #[error("the coordinator has too much to do")]
    Busy,
    /// The coordinator has ended. Nobody does anything.
    #[error("the coordinator has ended")]
    Ended,
    /// The coordinator was lost, or the only participant does not answer. The transaction is done
    /// at all its participants, or at none.
    #[error("whether it was committed is not known: who decides is lost")]
    Unknown,
    /// An operation cannot be encoded and read back. The transaction was not started.
    #[error("the operation was refused: {0}")]
    Work(#[from] CodecError),
    /// There can't be a participant of this name.
    #[error(transparent)]
    Name(#[from] InvalidName),
}

impl From<Aborted<Name>> for TransactionError {
    fn from(aborted: Aborted<Name>) -> Self {
        match aborted {
            Aborted::Refused(by, why) => Self::Refused {
                by: by.to_string(),
                why,
            },
            Aborted::Busy => Self::Busy,
            Aborted::Unknown(_) => Self::Unknown,
            Aborted::Silent(who) => Self::Silent(who.iter().map(ToString::to_string).collect()),
        }
    }
}

impl Transactions {
    /// Goes on with all transactions in this journal, which nobody else uses, and begins new ones,
    /// as the coordinator of this name. Participants know it by that: it is no one else's.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: the journal can't be used or is somebody else's, or the name can't be one.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun.
    pub async fn open(
        system: &System,
        name: &str,
        journal: Journal,
        settings: Settings,
    ) -> Result<Self, SpawnError> {
        checked(name).map_err(|error| SpawnError::Failed(error.into()))?;
        let journal = journal.claim(&format!("coordinator {name:?}")).await;
        let journal = journal.map_err(|error| SpawnError::Failed(error.into()))?;
        Self::at(system, name, Place::Journal(journal), settings).await
    }

    /// As [`open`](Self::open), with a log in place of the journal: if this node is gone, another
    /// one that [stands in](super::stand_in) finishes what was begun here. So nobody stays in doubt
    /// for long.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: the log's replica has ended, or the name can't be one.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun.
    pub async fn on(
        system: &System,
        name: &str,
        log: &Log<Decisions>,
        settings: Settings,
    ) -> Result<Self, SpawnError> {
        Self::at(system, name, Place::Log(log.clone()), settings).await
    }

    async fn at(
        system: &System,
        name: &str,
        place: Place,
        settings: Settings,
    ) -> Result<Self, SpawnError> {
        let patience = settings.votes;
        let coordinates = Coordinates {
            place,
            settings,
            number: system.random(),
        };
        Ok(Self {
            coordinator: Caretaker::spawn(system, name, coordinates).await?,
            system: system.clone(),
            patience,
        })
    }

    /// A transaction about to begin.
    pub fn begin(&self) -> Transaction<'_> {
        Transaction {
            coordinator: self,
            works: BTreeMap::new(),
            error: None,
        }
    }

    async fn commit(&self, age: u32, works: BTreeMap<Name, Works>) -> Result<(), TransactionError> {
        let begin = |end| Care::Pass(Drive::Host(Heard::Begin(Begin { age, works, end })));
        let asked = self.coordinator.ask(begin).timeout(Duration::MAX).await;
        match asked {
            Ok(end) => Ok(end?),
            Err(error) => Err(unanswered(&error)),
        }
    }
}

fn unanswered(error: &AskError) -> TransactionError {
    match error.outcome() {
        _ if matches!(error, AskError::Stopped) => TransactionError::Ended,
        Outcome::Refused => TransactionError::Busy,
        _ => TransactionError::Unknown,
    }
}

/// What several participants are to do, or none of them.
#[must_use = "nothing begins before `commit`"]
pub struct Transaction<'a> {
    coordinator: &'a Transactions,
    works: BTreeMap<Name, Works>,
    /// Why one of them can't be asked for.
    error: Option<CodecError>,
}

impl Transaction<'_> {
    /// Asks somebody to do this, after what it was asked for before.
    pub fn ask<W: Serialize + DeserializeOwned>(mut self, whom: &Party<W>, work: &W) -> Self {
        match codec::encode(1, work) {
            Ok(work) => {
                let works = self.works.entry(whom.name().into()).or_default();
                works.push(work.into());
            }
            Err(error) => self.error = Some(error),
        }
        self
    }

    /// Has all do their parts, or none. Once this returns all have done so, but who is silent for
    /// [long](Settings::patience), or if commits are [presumed](Settings::presumption). If others
    /// have locked what it needs it is begun again, for as long as there is time to
    /// [vote](Settings::votes).
    ///
    /// # Errors
    ///
    /// [`TransactionError`]: nothing was done, unless it is [`Unknown`](TransactionError::Unknown).
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may be done or not, by all or by none.
    pub async fn commit(self) -> Result<(), TransactionError> {
        let Transactions {
            system, patience, ..
        } = self.coordinator;
        for name in self.works.keys() {
            checked(name)?;
        }
        if let Some(error) = self.error {
            return Err(error.into());
        }
        let (begun, backoff) = (Instant::now(), Backoff::exponential(PAUSE));
        let mut age = 0;
        loop {
            let end = self.coordinator.commit(age, self.works.clone()).await;
            let is_conflict = |error: &TransactionError| {
                let conflict = Refusal::Conflict;
                matches!(error, TransactionError::Refused { why, .. } if *why == conflict)
            };
            if !end.as_ref().is_err_and(is_conflict) || begun.elapsed() >= *patience {
                return end;
            }
            let chance = f64::from(system.random() as u32) / f64::from(u32::MAX);
            sleep(backoff.delay(age, None, chance)).await;
            age += 1;
        }
    }
}

impl fmt::Debug for Transactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transactions")
            .field(&self.coordinator.path())
            .finish()
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transaction")
            .field(&self.works.keys())
            .finish()
    }
}
