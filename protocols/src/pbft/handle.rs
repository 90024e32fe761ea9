//! [`Pbft`]: starts a member of a group, and proposes commands through it.

use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, AskError, SpawnError, System, codec};
use greenroom_machine::Machine;
use greenroom_protocols_core::pbft::{
    Client, Config, Crypto, Digest, Event, InvokeError, MemberId, Output, PbftStatus, Record,
    Replica,
};
use greenroom_resilience::unstable::WarningLimiter;

use super::config::{Group, PbftConfig};
use super::error::{PbftError, StartError};
use super::host::{Counters, Member, MemberHost, MemberInput};
use super::service::{AnyApplication, Application, decode_result};
use crate::actor_factory::once;
use crate::compact_encoding;
use crate::host::{Driver, DriverMsg};
use crate::journal::{Journal, JournalExt, WriteBatch};
use crate::membership::{Membership, PeerGroup};
use crate::replicated_log::StateMachine;
use crate::statistics::{Sample, Statistics, samples};

/// The keyspace of the record that holds the member's identity and its last session.
const IDENTITY_KEYSPACE: u8 = 128;

/// How much longer than the request timeout a caller waits for a member that is busy.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// A handle to this node's member of a PBFT group. Cheap to clone. The member runs until its system
/// shuts down.
///
/// See `docs/cluster/pbft.md`.
pub struct Pbft<A: StateMachine> {
    actor: ActorRef<DriverMsg<MemberHost>>,
    counters: Arc<Counters>,
    max_command_size: usize,
    timeout: Duration,
    state: PhantomData<fn(A)>,
}

impl<A: StateMachine> Pbft<A> {
    /// Has the replicas apply `command` once, and returns the response on which f+1 of them agree.
    /// It is linearizable. The commands of one node are sent one at a time.
    ///
    /// # Errors
    ///
    /// Each [`PbftError`] states whether the command may have been applied.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the command may still be applied.
    pub async fn propose(&self, command: &A::Command) -> Result<A::Response, PbftError> {
        let command = codec::encode(A::VERSION, command).map_err(PbftError::InvalidCommand)?;
        let bytes = command.len();
        let limit = self.max_command_size;

        let invoke = |caller| DriverMsg::Input(MemberInput::Invoke(caller, command));
        match self.actor.ask(invoke).timeout(self.timeout).await {
            Ok(Ok(result)) => decode_result::<A>(&result),
            Ok(Err(InvokeError::TooLarge)) => Err(PbftError::TooLarge { bytes, limit }),
            Ok(Err(InvokeError::Overloaded)) | Err(AskError::Full) => Err(PbftError::Overloaded),
            Err(_) if self.actor.is_stopped() => Err(PbftError::Stopped),
            Ok(Err(InvokeError::Unknown)) | Err(_) => Err(PbftError::Unknown),
        }
    }

    /// Runs `query` on the state of this node's replica, which may be stale and which no other
    /// replica confirms. For a linearizable read, [propose](Self::propose) a command.
    ///
    /// # Errors
    ///
    /// Fails if this node is only a client or has stopped, or if `query` panics.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn read_local<R: Send + 'static>(
        &self,
        query: impl FnOnce(&A) -> R + Send + 'static,
    ) -> Result<R, PbftError> {
        let result = self.query(|replica| {
            catch_unwind(AssertUnwindSafe(|| query(replica.service().state()))).ok()
        });
        result.await?.ok_or(PbftError::QueryPanicked)
    }

    /// Returns the progress of this node's replica.
    ///
    /// # Errors
    ///
    /// Fails if this node is only a client or has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn status(&self) -> Result<PbftStatus, PbftError> {
        self.query(Replica::status).await
    }

    async fn query<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Replica<AnyApplication>) -> R + Send + 'static,
    ) -> Result<R, PbftError> {
        let query = DriverMsg::query(|member: &Member, _| member.replica.as_ref().map(query));
        match self.actor.ask(query).timeout(self.timeout).await {
            Ok(result) => result.ok_or(PbftError::NotAReplica),
            Err(_) if self.actor.is_stopped() => Err(PbftError::Stopped),
            Err(_) => Err(PbftError::Overloaded),
        }
    }
}

/// Starts a [`Pbft`] replica without a `Cluster`.
pub trait PbftExt: Sized {
    /// Starts this node's member of the group `name` in the cluster `cluster_name`, and recovers it
    /// from `journal`. Does not wait for other nodes. Signatures are valid only for these names.
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] if `config` is invalid or has changed, or the journal is unusable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the member may have started.
    fn start(
        membership: &Membership,
        cluster_name: &str,
        name: &str,
        journal: &Journal,
        config: PbftConfig,
    ) -> impl Future<Output = Result<Self, StartError>> + Send;
}

#[doc(hidden)]
impl<A: StateMachine> PbftExt for Pbft<A> {
    async fn start(
        membership: &Membership,
        cluster_name: &str,
        name: &str,
        journal: &Journal,
        config: PbftConfig,
    ) -> Result<Self, StartError> {
        let Group {
            id,
            nodes,
            keys,
            protocol,
        } = config.resolve(cluster_name, name, membership.node.name())?;

        let journal = journal.claim(&format!("PBFT group {name:?}")).await?;
        let generation = membership.node.generation().number();
        let session = begin_session(&journal, (keys.domain, id), generation).await?;

        let keys: Arc<dyn Crypto> = Arc::new(keys);
        let client = Client::new(id, protocol.clone(), Arc::clone(&keys), session)?;

        let counters = Arc::<Counters>::default();
        let is_replica = id.0 < protocol.replicas;
        let replica = if is_replica {
            let application = Application::<A>::new(name, protocol.max_operation_size, &counters)
                .map_err(StartError::InitialState)?;
            let service = AnyApplication::new(application);
            Some(recover(&journal, id, protocol.clone(), keys, session, service).await?)
        } else {
            None
        };

        let host = MemberHost {
            name: name.to_owned(),
            id,
            nodes,
            peers: PeerGroup::new(membership, format!("greenroom/pbft/{name}")),
            journal,
            counters: Arc::clone(&counters),
            warnings: WarningLimiter::default(),
        };

        let actor = spawn(&membership.system, Member { client, replica }, host).await?;

        Ok(Self {
            actor,
            counters,
            max_command_size: protocol.max_operation_size,
            timeout: protocol.request_timeout + GRACE_PERIOD,
            state: PhantomData,
        })
    }
}

/// Checks that the journal belongs to `identity`, and returns a number above all earlier sessions.
/// `generation` provides one even if the journal was lost.
fn begin_session(
    journal: &Journal,
    identity: (Digest, MemberId),
    generation: u64,
) -> BoxFuture<'_, Result<u64, StartError>> {
    Box::pin(async move {
        let mut session = generation;
        if let Some((_, record)) = journal.read(IDENTITY_KEYSPACE, ..).await?.first() {
            let (stored, last): ((Digest, MemberId), u64) =
                compact_encoding::from_bytes(record).map_err(undecodable)?;
            if stored != identity {
                return Err(StartError::ConfigChanged);
            }

            session = session.max(last + 1);
        }

        let record = postcard::to_vec(&(identity, session)).expect("numbers are serializable");
        let mut batch = WriteBatch::default();
        batch.put(IDENTITY_KEYSPACE, 0, record);
        journal.write(batch).await?;

        Ok(session)
    })
}

/// The future is boxed so that the actor is compiled in this crate, and not in each caller's.
fn spawn(
    system: &System,
    member: Member,
    host: MemberHost,
) -> BoxFuture<'_, Result<ActorRef<DriverMsg<MemberHost>>, SpawnError>> {
    let name = format!("pbft-{}", host.name);
    let spawn = system.spawn(name, once(Driver::new(member, host)));
    Box::pin(
        spawn
            .restart(RestartType::Temporary)
            .essential()
            .into_future(),
    )
}

fn undecodable(error: impl fmt::Display) -> StartError {
    StartError::Recovery(error.to_string())
}

fn recover(
    journal: &Journal,
    id: MemberId,
    config: Config,
    keys: Arc<dyn Crypto>,
    session: u64,
    service: AnyApplication,
) -> BoxFuture<'_, Result<Replica<AnyApplication>, StartError>> {
    Box::pin(async move {
        let mut records = Vec::<Record>::new();
        for keyspace in Record::KEYSPACES {
            for (_, record) in journal.read_all(keyspace).await? {
                records.push(compact_encoding::from_bytes(&record).map_err(undecodable)?);
            }
        }

        let mut replica = Replica::open(id, config, keys, service, session, records)?;
        // A replica that could not recover is halted, and has the reason among its outputs.
        while replica.is_halted()
            && let Some(output) = replica.poll_output()
        {
            if let Output::Event(Event::Halted(error)) = output {
                return Err(StartError::Recovery(error));
            }
        }

        Ok(replica)
    })
}

impl<A: StateMachine> Statistics for Pbft<A> {
    const KIND: &'static str = "pbft_groups";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let mut samples = samples! {
            /// Messages that were malformed or forged, or violated the protocol.
            "greenroom_pbft_rejected_messages_total" => load(&self.counters.rejected),
        };

        let status = match self.status().await {
            Ok(status) => status,
            Err(PbftError::NotAReplica) => return Some(samples),
            Err(_) => return None,
        };

        samples.extend(samples! {
            /// The current view.
            "greenroom_pbft_view" => status.view,
            /// The sequence number of the last executed request.
            "greenroom_pbft_executed_sequence" => status.executed,
            /// The sequence number of the last stable checkpoint.
            "greenroom_pbft_stable_sequence" => status.stable_checkpoint,
            /// Requests that wait for execution.
            "greenroom_pbft_pending_requests" => status.pending_requests,
            /// View changes that this replica has started or joined.
            "greenroom_pbft_view_changes_total" => load(&self.counters.view_changes),
            /// Snapshots that this replica has installed from its peers.
            "greenroom_pbft_state_transfers_total" => load(&self.counters.state_transfers),
            /// Commands that were undecodable, panicked, or had a result that cannot be encoded.
            "greenroom_pbft_rejected_commands_total" => load(&self.counters.rejected_commands),
            /// Times that this replica's state was found to differ from that of its peers.
            "greenroom_pbft_divergences_total" => load(&self.counters.divergences),
        });

        Some(samples)
    }
}

impl<A: StateMachine> Clone for Pbft<A> {
    fn clone(&self) -> Self {
        Self {
            actor: self.actor.clone(),
            counters: Arc::clone(&self.counters),
            ..*self
        }
    }
}

impl<A: StateMachine> fmt::Debug for Pbft<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pbft").field(&self.actor.path()).finish()
    }
}
