//! [`Keeper`]: the actor that writes to a storage.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures::FutureExt;
use greenroom::{Actor, ActorRef, ActorResult, Context, Reply, TrySendError};
use tokio::sync::oneshot;

use super::journals::JournalError;
use super::record::check_format;
use super::storage::{Change, Place, Storage, StorageError};

/// With so many bytes waiting, they are written without looking for more.
const MOST: usize = 8 << 20;

pub(super) type Records = Vec<(Place, Vec<u8>)>;

/// Who is told what has become of a write.
#[derive(Debug)]
pub(super) enum Writer {
    Task(oneshot::Sender<Result<(), StorageError>>),
    /// It knows the write by this number.
    Actor(ActorRef<Written>, u64),
}

/// What has become of the write of this number.
#[derive(Debug)]
pub(crate) struct Written {
    pub(crate) number: u64,
    pub(crate) result: Result<(), StorageError>,
}

/// What a [`Keeper`] is told.
#[derive(Debug)]
pub(super) enum Task {
    Write(Vec<Change>, Writer),
    /// Writes only if no record is in any of the ranges, and replies whether it does.
    WriteIfVacant(
        Vec<RangeInclusive<Place>>,
        Vec<Change>,
        Writer,
        Reply<Result<bool, StorageError>>,
    ),
    /// All that was told before is to be written.
    Sync,
    Read {
        places: RangeInclusive<Place>,
        bytes: usize,
        reply: Reply<Result<Records, StorageError>>,
    },
}

/// Writes what has come together by one call, since most of what that takes is the wait for the
/// disk.
pub(super) struct Keeper<S> {
    storage: S,
    changes: Vec<Change>,
    bytes: usize,
    waiting: Vec<Writer>,
    /// Whether a [`Task::Sync`] is on its way.
    will_sync: bool,
    /// Why nothing more is written: what a storage holds after a failure is not known.
    failure: Option<StorageError>,
}

impl<S: Storage> Keeper<S> {
    pub(super) const fn new(storage: S) -> Self {
        Self {
            storage,
            changes: Vec::new(),
            bytes: 0,
            waiting: Vec::new(),
            will_sync: false,
            failure: None,
        }
    }

    fn write(
        &mut self,
        changes: Vec<Change>,
        writer: Writer,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        self.bytes += changes.iter().map(Change::size).sum::<usize>();
        self.changes.extend(changes);
        self.waiting.push(writer);
        if !self.will_sync {
            // Behind what others have told by now. Without room there is enough to write.
            self.will_sync = ctx.myself().try_tell(Task::Sync).is_ok();
        }
        if !self.will_sync || self.bytes > MOST {
            self.sync(ctx)?;
        }
        Ok(())
    }

    fn read(
        &mut self,
        places: RangeInclusive<Place>,
        bytes: usize,
        ctx: &Context<Self>,
    ) -> Result<Records, StorageError> {
        self.storage
            .read(places, bytes)
            .inspect_err(|error| ctx.system().fail(JournalError::from(error.clone())))
    }

    fn sync(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let (changes, waiting) = (
            std::mem::take(&mut self.changes),
            std::mem::take(&mut self.waiting),
        );
        self.bytes = 0;
        if self.failure.is_none() && !changes.is_empty() {
            self.failure = self.storage.write(changes).err();
            if let Some(error) = &self.failure {
                ctx.system().fail(JournalError::from(error.clone()));
            }
        }
        let result = self.failure.clone().map_or(Ok(()), Err);
        for writer in waiting {
            let result = result.clone();
            match writer {
                // It may not want to know any more.
                Writer::Task(writer) => drop(writer.send(result)),
                Writer::Actor(writer, number) => {
                    let told = writer.try_tell(Written { number, result });
                    if let Some(written) = told.err().and_then(TrySendError::into_message) {
                        let told = async move { writer.tell(written).timeout(Duration::MAX).await };
                        ctx.spawn_task(told.map(drop))?;
                    }
                }
            }
        }
        Ok(())
    }
}

impl<S: Storage> Actor for Keeper<S> {
    type Msg = Task;

    async fn started(&mut self, _: &mut Context<Self>) -> ActorResult {
        Ok(check_format(&self.storage.read(Place::ALL, 0)?)?)
    }

    async fn handle(&mut self, task: Task, ctx: &mut Context<Self>) -> ActorResult {
        match task {
            Task::Write(changes, writer) => self.write(changes, writer, ctx)?,
            Task::WriteIfVacant(ranges, changes, writer, reply) => {
                // Syncing for every check would defeat group commit.
                let is_checked =
                    |journal| ranges.iter().any(|range| range.start().journal == journal);
                if self.changes.iter().map(Change::journal).any(is_checked) {
                    self.sync(ctx)?;
                }
                let is_vacant = ranges.into_iter().try_fold(true, |is_vacant, range| {
                    Ok(is_vacant && self.read(range, 0, ctx)?.is_empty())
                });
                if is_vacant == Ok(true) {
                    self.write(changes, writer, ctx)?;
                }
                reply.send(is_vacant);
            }
            Task::Sync => {
                self.will_sync = false;
                self.sync(ctx)?;
            }
            Task::Read {
                places,
                bytes,
                reply,
            } => {
                self.sync(ctx)?;
                reply.send(self.read(places, bytes, ctx));
            }
        }
        Ok(())
    }
}
