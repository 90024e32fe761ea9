//! [`Host`] of a participant's machine.

use std::sync::Arc;
use std::time::Duration;

use greenroom::codec;
use greenroom::{ActorResult, Context, Failure, Reply};
use greenroom_protocols_core::two_phase::{Decision, Participant as Machine, Settings, Task, Told};
use tokio::time::sleep;

use super::caretaker::Office;
use super::parties::{Mail, Name, Parties, Works};
use super::port::Participant;
use super::{Entry, Refusal, TransactionId, Vote};
use crate::driver::{Drive, Driver, Host};

/// In so many transactions a participant takes part at a time, whatever it is set to: each may have
/// a task. With as many under way what nobody waits for is done at once.
const MOST: usize = 5_000;

/// Between two looks whether all has an end.
const PAUSE: Duration = Duration::from_millis(5);

/// What a participant is told besides what happens to its machine.
pub(super) enum Heard {
    Mail(Mail),
    /// This has become of what it wanted done, if its machine wants to know.
    Done(Result<Option<Told<Name, Works>>, Failure>),
    /// Somebody has decided in place of a coordinator.
    Resolve(TransactionId, Decision, Reply<()>),
    /// Somebody wants to know when nothing is in doubt or under way.
    Settle(Reply<()>),
}

/// What is around the machine of a participant.
pub(super) struct Member<P> {
    participant: Arc<P>,
    parties: Parties,
    /// How many works are under way.
    busy: usize,
}

/// A participant, and how long it waits for what.
pub(super) struct Participates<P>(pub(super) Arc<P>, pub(super) Settings);

impl<P: Participant> Office for Participates<P> {
    type Host = Member<P>;

    async fn open(&self, name: &Name) -> Result<(Name, Driver<Member<P>>), Failure> {
        let Self(participant, settings) = self;
        let saved = participant.open(name).await?;
        let mut settings = settings.clone();
        settings.most = settings.most.min(MOST);
        let machine = Machine::open(Duration::ZERO, saved, settings);
        let member = Member {
            participant: Arc::clone(participant),
            parties: Parties::new(Arc::clone(name)),
            busy: 0,
        };
        Ok((Name::clone(name), Driver::new(machine, member)))
    }
}

impl<P: Participant> Member<P> {
    /// Does this beside what else happens.
    fn begin(
        &mut self,
        work: impl Future<Output = Result<Option<Told<Name, Works>>, Failure>> + Send + 'static,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        self.busy += 1;
        ctx.pipe_to_self(work, |done| {
            Drive::Host(Heard::Done(done.unwrap_or_else(Err)))
        })?;
        Ok(())
    }

    fn prepare(
        &mut self,
        entry: Entry,
        works: &Works,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let id = entry.id().clone();
        let works = works
            .iter()
            .map(|work| codec::decode(work, 1, |stored| stored.unsupported()));
        let works: Result<Vec<P::Work>, _> = works.collect();
        let participant = Arc::clone(&self.participant);
        let prepare = async move {
            let vote = match works {
                Ok(works) => participant.prepare(entry, works).await?,
                Err(error) => Vote::No(Refusal::Declined(error.to_string())),
            };
            Ok(Some(Told::Prepared(id, vote)))
        };
        self.begin(prepare, ctx)
    }
}

impl<P: Participant> Host for Member<P> {
    type Machine = Machine<Name, Works>;
    type Message = Heard;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        Parties::join(ctx, |mail| Drive::Host(Heard::Mail(mail)))
    }

    async fn told(
        &mut self,
        heard: Heard,
        machine: &Self::Machine,
        ctx: &mut Context<Driver<Self>>,
    ) -> Result<Option<Told<Name, Works>>, Failure> {
        match heard {
            Heard::Mail(mail) => {
                let read = self.parties.read(mail);
                Ok(read.map(|(from, message)| Told::Received(from, message)))
            }
            Heard::Done(done) => {
                self.busy -= 1;
                done
            }
            Heard::Resolve(id, decision, reply) => {
                reply.send(());
                Ok(Some(Told::Resolved(id, decision)))
            }
            Heard::Settle(reply) => {
                match self.busy == 0 && machine.is_idle() {
                    true => reply.send(()),
                    false => {
                        drop(ctx.pipe_to_self(sleep(PAUSE), |_| Drive::Host(Heard::Settle(reply)))?)
                    }
                }
                Ok(None)
            }
        }
    }

    async fn perform(
        &mut self,
        task: Task<Name, Works>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match task {
            Task::Send(to, message) => self.parties.send(&to, message),
            Task::Prepare(entry, works) => self.prepare(entry, &works, ctx)?,
            Task::Finish { entry, is_forced } => {
                let participant = Arc::clone(&self.participant);
                let id = entry.id().clone();
                let finish = async move {
                    participant.finish(entry, is_forced).await?;
                    Ok(is_forced.then_some(Told::Finished(id)))
                };
                match self.busy >= MOST && !is_forced {
                    true => drop(finish.await?),
                    false => self.begin(finish, ctx)?,
                }
            }
            Task::Lost(id) => tracing::error!(
                transaction = %id,
                "it is committed, and nothing is known of it here: what was kept is lost or older. \
                 Once that is mended, or can't be, resolve it"
            ),
        }
        Ok(())
    }
}
