//! [`StateMachine`]: an application, as openraft carries it along.

use std::fmt;
use std::io::Cursor;
use std::time::Duration;

use bytes::Bytes;
use crc32c::crc32c;
use greenroom::codec;
use greenroom::supervision::ChildKind;
use greenroom::{Actor, ActorRef, ActorResult, Context, Failure, Reply, System};
use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, Entry, EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, StorageError,
    StorageIOError, StoredMembership,
};

use super::types::{Applied, Place, Types};
use crate::journal::{Batch, Journal, Writing};
use crate::log::application::{decode_command, decode_state, encode_answer};
use crate::log::{Application, OpenError};

/// An [`Application`] for `openraft::Raft::new`. Cheap to clone.
///
/// What the application has come to is written down when openraft wants a snapshot, as one record
/// of a [`Journal`] that nothing else uses. What came later is carried out again after a restart,
/// as soon as openraft knows that it was committed.
pub struct StateMachine<A: Application, C: Types> {
    pub(super) keeper: ActorRef<Task<A>>,
    pub(super) system: System,
    journal: Journal,
    place: Place<C>,
}

/// Does something with an application.
pub(super) type Task<A> = Box<dyn FnOnce(&mut A) + Send>;

/// Has the application, so that none of its code runs under a lock.
struct Keeper<A>(A);

impl<A: Application> Actor for Keeper<A> {
    type Msg = Task<A>;

    async fn handle(&mut self, task: Task<A>, _: &mut Context<Self>) -> ActorResult {
        task(&mut self.0);
        Ok(())
    }
}

impl<A: Application, C: Types> StateMachine<A, C> {
    /// Begins with what is in the journal. Its actor has this name.
    ///
    /// # Errors
    ///
    /// [`OpenError`]: the journal can't be used.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun.
    #[expect(
        clippy::missing_panics_doc,
        reason = "a temporary actor is started once"
    )]
    pub async fn open(
        system: &System,
        name: impl Into<String>,
        journal: Journal,
    ) -> Result<Self, OpenError> {
        let journal = journal.claim("openraft state machine").await?;
        let (place, application) = match kept::<C>(&journal).await? {
            Some((place, state)) => {
                let application = decode_state(&state, last_index::<C>(&place))?;
                (place, application)
            }
            None => Default::default(),
        };
        let mut keeper = Some(Keeper(application));
        let keeper = system.spawn(name, move || keeper.take().expect("it is started once"));
        Ok(Self {
            keeper: keeper.kind(ChildKind::Temporary).await?,
            system: system.clone(),
            journal,
            place,
        })
    }

    /// Stops openraft, and reports the cause as a fatal error of the system.
    fn halt(&self, failure: Failure) -> StorageError<C::NodeId> {
        self.system.fail(failure.clone());
        fatal::<C>(failure)
    }

    /// Begins to write a snapshot, in place of the one before.
    async fn keep(&self, place: &Place<C>, state: &[u8]) -> Result<Writing, Failure> {
        let mut record = postcard::to_allocvec(place)?;
        record.extend_from_slice(state);
        let mut batch = Batch::default();
        batch.put(0, 0, record);
        Ok(self.journal.begin(batch).await?)
    }

    async fn snapshot(&self) -> Result<(Snapshot<C>, Writing), Failure> {
        let state = with(&self.keeper, |application| {
            codec::encode(A::STATE_VERSION, application)
        });
        let state = state.await??;
        let mut place = self.place.clone();
        // Replicas that have come to the same may write it differently.
        place.snapshot_id = format!("{:?} {:x}", place.last_log_id, crc32c(&state));
        let writing = self.keep(&place, &state).await?;
        Ok((snapshot(place, state), writing))
    }

    async fn restore(&mut self, place: &Place<C>, state: Vec<u8>) -> Result<(), Failure> {
        let restored: A = decode_state(&state, last_index::<C>(place))?;
        self.keep(place, &state).await?.await?;
        self.place = place.clone();
        with(&self.keeper, |application| *application = restored).await
    }
}

/// Does something with the application, after all that was begun before.
pub(super) async fn with<A: Application, R: Send + 'static>(
    keeper: &ActorRef<Task<A>>,
    task: impl FnOnce(&mut A) -> R + Send + 'static,
) -> Result<R, Failure> {
    /// An application that takes longer will not come back.
    const PATIENCE: Duration = Duration::from_secs(60);
    let task =
        |reply: Reply<R>| -> Task<A> { Box::new(move |application| reply.send(task(application))) };
    Ok(keeper.ask(task).timeout(PATIENCE).await?)
}

/// The last snapshot that was written, if there is one.
async fn kept<C: Types>(journal: &Journal) -> Result<Option<(Place<C>, Vec<u8>)>, OpenError> {
    let Some((_, record)) = journal.read(0, ..).await?.pop() else {
        return Ok(None);
    };
    let read = postcard::take_from_bytes(&record);
    let (place, state) = read.map_err(|error| OpenError::Foreign(error.to_string()))?;
    Ok(Some((place, state.to_vec())))
}

fn snapshot<C: Types>(meta: Place<C>, state: Vec<u8>) -> Snapshot<C> {
    let snapshot = Box::new(Cursor::new(state));
    Snapshot { meta, snapshot }
}

/// What openraft stops for.
fn fatal<C: Types>(why: impl fmt::Display) -> StorageError<C::NodeId> {
    StorageIOError::write_state_machine(AnyError::error(why)).into()
}

fn last_index<C: Types>(meta: &Place<C>) -> u64 {
    meta.last_log_id.as_ref().map_or(0, |id| id.index)
}

/// Applies the command at `index`. An answer that cannot be encoded fails only its client.
fn answer<A: Application>(
    application: &mut A,
    index: u64,
    command: &[u8],
) -> Result<Bytes, Failure> {
    let command = decode_command::<A>(command)
        .map_err(|error| error.in_record(format_args!("entry {index}")))?;
    let answer = encode_answer::<A>(&application.apply(command));
    Ok(postcard::to_allocvec(&answer)?.into())
}

impl<A: Application, C: Types> RaftStateMachine<C> for StateMachine<A, C> {
    type SnapshotBuilder = Builder<C>;

    async fn applied_state(&mut self) -> Result<Applied<C>, StorageError<C::NodeId>> {
        let place = self.place.clone();
        Ok((place.last_log_id, place.last_membership))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Bytes>, StorageError<C::NodeId>>
    where
        I: IntoIterator<Item = Entry<C>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut commands = Vec::new();
        for Entry { log_id, payload } in entries {
            self.place.last_log_id = Some(log_id.clone());
            commands.push(match payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(command) => Some((log_id.index, command)),
                EntryPayload::Membership(members) => {
                    self.place.last_membership = StoredMembership::new(Some(log_id), members);
                    None
                }
            });
        }
        let apply = |application: &mut A| {
            let commands = commands.into_iter();
            let answers = commands.map(|command| match command {
                Some((index, command)) => answer(application, index, &command),
                None => Ok(Bytes::new()),
            });
            answers.collect::<Result<_, _>>()
        };
        let answers = with(&self.keeper, apply).await;
        answers.flatten().map_err(|failure| self.halt(failure))
    }

    async fn get_snapshot_builder(&mut self) -> Builder<C> {
        // Written in its turn, so that it never replaces a later one.
        let snapshot = self.snapshot().await;
        Builder(Some(
            snapshot.inspect_err(|failure| self.system.fail(failure.clone())),
        ))
    }

    async fn begin_receiving_snapshot(
        &mut self,
    ) -> Result<Box<Cursor<Vec<u8>>>, StorageError<C::NodeId>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &Place<C>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError<C::NodeId>> {
        let restored = self.restore(meta, snapshot.into_inner()).await;
        restored.map_err(|failure| self.halt(failure))
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<Snapshot<C>>, StorageError<C::NodeId>> {
        let kept = kept::<C>(&self.journal).await.map_err(fatal::<C>)?;
        Ok(kept.map(|(place, state)| snapshot(place, state)))
    }
}

/// A snapshot that is being written.
#[derive(Debug)]
pub struct Builder<C: Types>(Option<Result<(Snapshot<C>, Writing), Failure>>);

impl<C: Types> RaftSnapshotBuilder<C> for Builder<C> {
    async fn build_snapshot(&mut self) -> Result<Snapshot<C>, StorageError<C::NodeId>> {
        let begun = self.0.take().ok_or("it was built before");
        let (snapshot, writing) = begun.map_err(fatal::<C>)?.map_err(fatal::<C>)?;
        writing.await.map_err(fatal::<C>)?;
        Ok(snapshot)
    }
}

impl<A: Application, C: Types> Clone for StateMachine<A, C> {
    fn clone(&self) -> Self {
        Self {
            keeper: self.keeper.clone(),
            system: self.system.clone(),
            journal: self.journal.clone(),
            place: self.place.clone(),
        }
    }
}

impl<A: Application, C: Types> fmt::Debug for StateMachine<A, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StateMachine")
            .field(&self.keeper.path())
            .finish()
    }
}
