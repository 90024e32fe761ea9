//! [`Replica`]: what is around the machine of a replica: its journal, the other ones, the
//! application, and who wants something of it.

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::Either;
use greenroom::codec::CodecError;
use greenroom::{ActorRef, ActorResult, Context, Failure, Reply, Topic};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    self, Committed, Duty, Event, Input, Output, Payload, Raft, Write,
};

use super::application::{Application, decode_command};
use super::clients::{Answer, Client, Clients, Reader};
use super::errors::{OpenError, ProposeError};
use super::journal::ReplicaJournal;
use super::keeping::Kept;
use super::leadership::Lease;
use super::letter::{Letter, Standing};
use super::peers::{Found, Peers};
use super::replacement::Replacement;
use crate::driver::{Drive, Driver, Host};
use crate::herald::Herald;
use crate::journal::Written;
use crate::sealed::Sealed;

/// What a replica is told besides what happens to its machine.
pub(super) enum Told<A: Application> {
    Letter(Letter),
    /// Somebody at this node wants a command carried out, which the application [can
    /// read](super::proposing::check).
    Propose(Bytes, Answer<A>),
    /// Somebody wants to see all that was done before now.
    Look(Reader<A>),
    /// This is the index up to which those have to see all.
    Barred(Result<u64, ProposeError>, Vec<Reader<A>>),
    /// These are to keep the log from now on.
    Change(BTreeMap<NodeName, Duty>, Reply<Result<(), ProposeError>>),
    /// It is time to ask to take part, if it does not.
    Knock,
    /// What became of the search for another replica.
    Found(NodeName, Found),
    /// The system has had a fatal error, so another node must lead.
    SystemFailed,
}

/// Lets the other replicas find this one.
pub(super) type Publish = Box<dyn Fn(&ActorRef<Letter>) + Send>;

/// Between two attempts to take part.
const KNOCKS: Duration = Duration::from_secs(1);

/// What is around the machine of a replica.
pub(super) struct Replica<A: Application> {
    pub(super) journal: ReplicaJournal,
    /// As whom it writes there, once it has started.
    pub(super) writer: Option<ActorRef<Written>>,
    pub(super) publish: Publish,
    /// What it is to be there for, and who is asked for that.
    pub(super) seat: (Duty, Vec<NodeName>),
    pub(super) peers: Peers,
    pub(super) application: A,
    pub(super) events: Topic<Event>,
    pub(super) lease: Arc<Lease>,
    pub(super) halted: Arc<OnceLock<CodecError>>,
    /// All up to here is applied.
    pub(super) applied: u64,
    pub(super) kept: Kept,
    pub(super) clients: Clients<A>,
    /// Readers for whom the leader was not asked yet, and whether it is being asked for others.
    pub(super) readers: Vec<Reader<A>>,
    pub(super) is_asking: bool,
    pub(super) disk: Disk,
    pub(super) replacement: Replacement,
    pub(super) herald: Option<ActorRef<Event>>,
}

/// Whether the journal gets on.
#[derive(Debug, Default)]
pub(super) struct Disk {
    /// The last write that was begun.
    begun: u64,
    /// The last one that was durable at the last look, and for how many looks it has been.
    durable: u64,
    looks: u32,
}

impl Disk {
    /// Whether nothing was stored for ten seconds although something was to be. A leader needs no
    /// disk to say that it leads: it would keep all from going on.
    fn hangs(&mut self, durable: u64) -> bool {
        let goes_on = durable >= self.begun || durable > self.durable;
        self.looks = if goes_on { 0 } else { self.looks + 1 };
        self.durable = durable;
        self.looks >= 10
    }
}

pub(super) type OwnContext<A> = Context<Driver<Replica<A>>>;

impl<A: Application> Replica<A> {
    /// Sends something to another replica; gives it back if that can't be.
    pub(super) fn send(
        &mut self,
        to: &NodeName,
        letter: Letter,
        ctx: &mut OwnContext<A>,
    ) -> Result<Option<Letter>, Failure> {
        let left = self.peers.send(to, letter).err().flatten();
        self.search(ctx)?;
        Ok(left)
    }

    /// Looks for all with which the log began, unless they are known.
    fn seek(&mut self, ctx: &mut OwnContext<A>) -> ActorResult {
        self.seat.1.iter().for_each(|name| self.peers.seek(name));
        self.search(ctx)
    }

    /// Whether most of the others keep the same log. If not, this is the journal of another
    /// cluster, and whoever wrote to it would write to nobody.
    fn check_journal(&self) -> Result<(), OpenError> {
        // Of those that were named: whom the journal knows is in doubt with it.
        let named = &self.seat.1;
        let foreign = named.iter().filter(|it| self.peers.foreign.contains(it));
        let names: Vec<_> = foreign.map(NodeName::as_str).collect();
        if names.len() <= named.len() / 2 {
            return Ok(());
        }
        Err(OpenError::Foreign(format!(
            "{} keep another log of this name, which an empty journal would let it join",
            names.join(", ")
        )))
    }

    /// Looks for the replicas that could not be reached.
    fn search(&mut self, ctx: &mut OwnContext<A>) -> ActorResult {
        while let Some((name, search)) = self.peers.search() {
            ctx.pipe_to_self(search, |found| {
                Drive::Host(Told::Found(name, found.unwrap_or(Found::Nowhere)))
            })?;
        }
        Ok(())
    }

    /// Records why the replica is about to fail, so that its clients get the cause.
    pub(super) fn halt(&self, error: CodecError) -> Failure {
        self.halted.get_or_init(|| error).clone().into()
    }

    async fn persist(&mut self, write: Write<Bytes>) -> ActorResult {
        let writer = self.writer.clone().expect("it has started");
        self.disk.begun = write.number;
        Ok(self.journal.write(write, writer).await?)
    }

    fn apply(&mut self, committed: Committed<Bytes>) -> ActorResult {
        let mut proposals = committed.proposals.into_iter().peekable();
        for entry in committed.entries {
            let index = entry.position.index;
            let proposal = proposals.next_if(|(of, _)| *of == index);
            let client = proposal.and_then(|(_, id)| self.clients.take(id));
            let answer = match &entry.payload {
                Payload::Command(command) if self.seat.0 != Duty::Witness => {
                    let command = decode_command::<A>(command).map_err(|error| {
                        self.halt(error.in_record(format_args!("entry {index}")))
                    })?;
                    Some(self.application.apply(command))
                }
                _ => None,
            };
            self.applied = index;
            self.kept.since += u64::from(entry.bytes);
            match (client, answer) {
                (Some(Client::Proposes(reply)), Some(answer)) => reply.send(Ok(answer)),
                (Some(Client::Changes(reply)), _) => reply.send(Ok(())),
                _ => {}
            }
        }
        self.clients.applied(self.applied, &self.application);
        Ok(())
    }

    /// Does what is done at once.
    fn carry_out(&mut self, output: Output<Bytes>, ctx: &mut OwnContext<A>) -> ActorResult {
        match output {
            Output::Send(message) => {
                let to = message.to.node.clone();
                // It says again what matters.
                let _ = self.send(&to, Letter::Say(Sealed(Box::new(message))), ctx)?;
            }
            Output::Commit(committed) => {
                self.apply(committed)?;
                if self.kept.is_old(self.applied) {
                    self.keep(ctx)?;
                }
            }
            Output::Readable(ids) => {
                for client in ids.into_iter().filter_map(|id| self.clients.take(id)) {
                    match client {
                        Client::Looks(look) => look(Ok(&self.application)),
                        Client::Bars(reply) => reply.send(Ok(self.applied)),
                        _ => unreachable!("they don't read"),
                    }
                }
            }
            Output::Fetch(fetch) => self.fetch(fetch, ctx)?,
            Output::Refused { id, why } => {
                let client = self.clients.take(id);
                client
                    .into_iter()
                    .for_each(|it| it.refuse(why.clone().into()));
            }
            Output::Unknown(ids) => {
                let clients = ids.into_iter().filter_map(|id| self.clients.take(id));
                clients.for_each(|it| it.refuse(ProposeError::Unknown));
            }
            Output::Persist(_) | Output::Restore(_) | Output::Event(_) => {
                unreachable!("they take their time")
            }
        }
        Ok(())
    }

    async fn note(&mut self, event: Event) -> ActorResult {
        match &event {
            Event::Leased(until) => {
                self.lease.extend(*until);
                return Ok(());
            }
            // It helps another one to lead, and does not know what the log has come to.
            Event::Elected(_) if self.seat.0 == Duty::Witness => {}
            Event::Elected(epoch) => self.lease.begin(*epoch),
            Event::SteppedDown(_) | Event::Fenced(_) => self.lease.end(),
            _ => {}
        }
        if matches!(&event, Event::Elected(_) | Event::Following(_)) {
            self.lease.replace();
        }
        match &event {
            Event::TakenOut(_) => tracing::warn!(
                "this replica keeps its log no more: to let its node take part again, start it \
                 with an empty journal"
            ),
            event => tracing::debug!(?event, "a replica of a log"),
        }
        if let Event::Fenced(why) = &event {
            let why = why.clone();
            if let raft::Failure::RolledBack(index) = why {
                self.journal.mark_rolled_back(index).await?;
            }
            self.events.publish(event).await;
            return Err(why.into());
        }
        if let Some(herald) = &self.herald {
            // With a thousand untold ones it is a dead letter.
            let _ = herald.try_tell(event);
        }
        Ok(())
    }

    /// Another replica has written something.
    fn read(&mut self, letter: Letter, raft: &Raft<Bytes>) -> Option<Input<Bytes>> {
        match letter {
            Letter::Say(message) => {
                if message.0.log == self.journal.saved().log {
                    self.replacement.observe(&message.0, raft);
                }
                Some(Input::Received(*message.0))
            }
            Letter::Propose(command, reply) => self.propose_for(command, reply),
            Letter::Barrier(reply) => Some(Input::Read(self.clients.add(Client::Bars(reply)))),
            Letter::Introduce(reply) => {
                let founders = self.journal.founders().clone();
                let log = self.journal.saved().log;
                reply.send(Standing::Founded(Sealed((log, founders, self.peers.times))));
                None
            }
            Letter::Admit(newcomer) => self.admit(&newcomer.0, raft),
        }
    }
}

impl<A: Application> Drop for Replica<A> {
    fn drop(&mut self) {
        self.lease.close();
    }
}

impl<A: Application> Host for Replica<A> {
    type Machine = Raft<Bytes>;
    type Message = Told<A>;

    async fn started(&mut self, ctx: &mut OwnContext<A>) -> ActorResult {
        (self.publish)(&ctx.adapt(|letter| Drive::Host(Told::Letter(letter)))?);
        let events = self.events.clone();
        let herald = ctx.spawn("herald", move || Herald(events.clone()));
        self.herald = Some(herald.await?);
        ctx.pipe_to_self(ctx.system().failed(), |_| Drive::Host(Told::SystemFailed))?;
        self.seek(ctx)?;
        self.journal
            .watch(ctx, Drive::Input(Input::PersistFailed(0)));
        self.writer = Some(ctx.adapt(|Written { number, result }| {
            Drive::Input(match result {
                Ok(()) => Input::Persisted(number),
                Err(_) => Input::PersistFailed(number),
            })
        })?);
        Ok(ctx.set_interval("knock", KNOCKS, || Drive::Host(Told::Knock))?)
    }

    async fn told(
        &mut self,
        told: Told<A>,
        raft: &Raft<Bytes>,
        ctx: &mut OwnContext<A>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        match told {
            Told::Letter(letter) => return Ok(self.read(letter, raft)),
            Told::Propose(command, reply) => return self.propose(command, reply, raft, ctx),
            Told::Look(look) => return self.look(look, raft, ctx),
            Told::Barred(index, readers) => {
                self.bar(&index, readers);
                self.is_asking = false;
                if !self.readers.is_empty() {
                    self.ask_leader(raft, ctx)?;
                }
            }
            Told::Change(members, reply) => return Ok(self.change(&members, reply, raft)),
            Told::Found(name, found) => {
                self.peers.found(name, found);
                self.check_journal()?;
                self.seek(ctx)?;
            }
            Told::SystemFailed => ctx.stop(),
            Told::Knock if self.disk.hangs(raft.durable()) => {
                tracing::error!("the journal has completed no write for 10 s: check its storage");
                return Ok(Some(Input::PersistFailed(raft.durable() + 1)));
            }
            Told::Knock => {
                self.replacement.check(raft)?;
                // A leader may not know where this one is, and an election needs all ways at once.
                let members = raft.configuration().members().map(|(it, _)| &it.node);
                for other in members.filter(|node| **node != raft.id().node) {
                    self.peers.seek(other);
                }
                self.seek(ctx)?;
                self.knock(raft, ctx)?;
            }
        }
        Ok(None)
    }

    // Not an `async fn`: what that keeps would be moved with each message, and few outputs wait.
    fn perform(
        &mut self,
        output: Output<Bytes>,
        ctx: &mut OwnContext<A>,
    ) -> impl Future<Output = ActorResult> + Send {
        let waiting = match output {
            Output::Persist(write) => self.persist(write).boxed(),
            Output::Restore(snapshot) => self.restore(snapshot.last.index).boxed(),
            Output::Event(event) => self.note(event).boxed(),
            output => return Either::Left(ready(self.carry_out(output, ctx))),
        };
        Either::Right(waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_hangs_if_it_stores_nothing_in_ten_looks_though_something_was_to_be() {
        let mut disk = Disk::default();
        assert!(!(0..20).any(|_| disk.hangs(0)), "there is nothing to store");
        disk.begun = 3;
        assert!(!(0..10).any(|_| disk.hangs(1)));
        assert!(!(0..10).any(|_| disk.hangs(2)), "it goes on slowly");
        assert!(disk.hangs(2));
    }
}
