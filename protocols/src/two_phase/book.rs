//! [`Book`]: where a coordinator writes down what it decides.

use std::time::Duration;

use greenroom::{ActorRef, ActorResult, Context, Failure};
use greenroom_protocols_core::two_phase::{Decision, Input, Ledger, Record};
use thiserror::Error;
use tokio::time::sleep;

use super::coordinator::{Chair, Heard};
use super::decisions::{Decide, Decisions, Standing};
use super::parties::Name;
use crate::driver::{Drive, Driver};
use crate::journal::{Batch, Chronicle, Journal, JournalError, Written};
use crate::log::{Log, ProposeError};

/// On this shelf is whose journal it is, and in which life.
const HEAD: u8 = 0;
/// On this one what it has written down.
const RECORDS: u8 = 1;

/// Before a log that did not answer is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// Where a coordinator writes down what it decides.
#[derive(Clone)]
pub(super) enum Place {
    /// In a journal, which is gone with its node.
    Journal(Journal),
    /// In a log that several nodes keep: another one can go on with it.
    Log(Log<Decisions>),
}

/// What a coordinator has written down, and how it writes more.
pub(super) enum Book {
    Journal {
        journal: Journal,
        records: Chronicle<Ledger<Name>, Record<Name>>,
        /// As whom it writes there, once it has started.
        writer: Option<ActorRef<Written>>,
    },
    Log {
        log: Log<Decisions>,
        own: Name,
        epoch: u64,
    },
}

/// A coordinator that begins a life.
pub(super) struct Opened {
    /// As whom others know it.
    pub(super) me: Name,
    pub(super) epoch: u64,
    pub(super) ledger: Ledger<Name>,
    pub(super) book: Book,
}

/// The name of a coordinator with this journal.
pub(super) fn of_journal(name: &str, journal: u64) -> Name {
    format!("{name}.{:08x}", journal as u32).into()
}

/// Another node has gone on with what this one has begun.
#[derive(Debug, Error)]
#[error("another node decides as {0:?} now")]
struct Deposed(Name);

impl Book {
    /// Begins a life, later than all before, with what is written down.
    ///
    /// Others know the coordinator by its name and that of its journal: who has lost the one before
    /// does not know what was decided there, and must not answer for it.
    pub(super) async fn open(place: &Place, name: &str, new: u64) -> Result<Opened, Failure> {
        let journal = match place {
            Place::Journal(journal) => journal.clone(),
            Place::Log(log) => {
                // From then on nothing more is written by the lives before: what they have not
                // committed by now they never will.
                let open = Decide::Open(name.into(), new);
                let Some(standing) = surely(log, &open).await? else {
                    return Err(Deposed(name.into()).into());
                };
                let (epoch, ledger) = (standing.epoch, standing.ledger);
                let (log, own) = (log.clone(), name.into());
                return Ok(Opened {
                    me: of_journal(name, standing.journal),
                    epoch,
                    ledger,
                    book: Self::Log { log, own, epoch },
                });
            }
        };
        let (number, epoch) = match &journal.read(HEAD, ..).await?[..] {
            [] => (new, 0),
            [(_, head), ..] => {
                let (number, epoch): (u64, u64) = postcard::from_bytes(head)?;
                (number, epoch + 1)
            }
        };
        let mut batch = Batch::default();
        batch.put(HEAD, 0, postcard::to_allocvec(&(number, epoch))?);
        journal.write(batch).await?;
        let records = Chronicle::open(&journal, RECORDS, Ledger::apply).await?;
        let ledger = records.state().clone();
        let book = Self::Journal {
            journal,
            records,
            writer: None,
        };
        Ok(Opened {
            me: of_journal(name, number),
            epoch,
            ledger,
            book,
        })
    }

    /// The coordinator is about to write there.
    pub(super) fn begin(&mut self, ctx: &mut Context<Driver<Chair>>) -> ActorResult {
        if let Self::Journal {
            journal, writer, ..
        } = self
        {
            let failed = JournalError::Closed.into();
            journal.watch(ctx, Drive::Host(Heard::Failed(failed)));
            *writer = Some(ctx.adapt(|Written { number, result }| match result {
                Ok(()) => Drive::Input(Input::Persisted(number)),
                Err(error) => Drive::Host(Heard::Failed(JournalError::from(error).into())),
            })?);
        }
        Ok(())
    }

    /// Writes this down. The coordinator is told when it is durable.
    pub(super) async fn write(
        &mut self,
        number: u64,
        record: Record<Name>,
        ctx: &mut Context<Driver<Chair>>,
    ) -> ActorResult {
        match self {
            Self::Journal {
                journal,
                records,
                writer,
            } => {
                let mut batch = Batch::default();
                records.add(&record, &mut batch);
                let writer = writer.clone().expect("it has started");
                journal.begin_as(writer, number, batch).await?;
            }
            Self::Log { log, own, epoch } => {
                let (log, me) = (log.clone(), Name::clone(own));
                let record_end = match &record {
                    Record::Remember(_, decision, _) => Some(*decision),
                    Record::Forget(_) => None,
                };
                let decide = Decide::Write(Name::clone(&me), *epoch, record);
                // That something may be committed later would be taken for its end, should it come
                // after that.
                let may_come_late = !matches!(record_end, Some(Decision::Abort));
                let write = async move {
                    let written = match may_come_late {
                        true => surely(&log, &decide).await?,
                        false => log.propose(&decide).await?,
                    };
                    written.map(drop).ok_or_else(|| Deposed(me).into())
                };
                ctx.pipe_to_self(write, move |written| match written {
                    Ok(Ok(())) => Drive::Input(Input::Persisted(number)),
                    Ok(Err(failure)) | Err(failure) => Drive::Host(Heard::Failed(failure)),
                })?;
            }
        }
        Ok(())
    }
}

/// Has a log do something, however long nobody leads it. To do it twice is to do it once.
async fn surely(log: &Log<Decisions>, decide: &Decide) -> Result<Option<Standing>, ProposeError> {
    loop {
        match log.propose(decide).await {
            Err(ProposeError::Unknown | ProposeError::NoLeader | ProposeError::Busy) => {
                sleep(PAUSE).await;
            }
            answer => return answer,
        }
    }
}
