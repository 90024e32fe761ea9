//! [`PaxosRegister`]: the handle to one node of a register.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, codec};
use greenroom_machine::NodeName;
use greenroom_protocols_core::paxos::{AcceptorId, Register, RegisterInput, RegisterState};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::SetOnce;

use super::error::{PaxosError, StartError};
use super::host::{PaxosHost, Shared, read_state};
use crate::actor_factory::once;
use crate::host::{Driver, DriverMsg};
use crate::journal::{Journal, JournalExt};
use crate::membership::{Membership, PeerGroup, local_member_id};
use crate::statistics::{Sample, Statistics, samples};

/// The size limit of an encoded value, in bytes. Messages and journal writes repeat all of it.
pub const MAX_VALUE_SIZE: usize = 64 << 10;

/// The schema version of all values. A chosen value is never rewritten, so there are no migrations.
const VERSION: u32 = 1;

/// A handle to this node's part of a write-once register with a value of type `V`. Cheap to clone.
/// The register runs until its system shuts down. The guide `docs/cluster/paxos.md` has an
/// example.
pub struct PaxosRegister<V> {
    driver: ActorRef<DriverMsg<PaxosHost>>,
    shared: Arc<Shared>,
    value: PhantomData<fn(V) -> V>,
}

impl<V: Serialize + DeserializeOwned> PaxosRegister<V> {
    /// Proposes `value`, and waits at most `timeout` for the chosen value, which may be that of
    /// another proposal. If this node knows the chosen value, returns it without any I/O.
    ///
    /// # Errors
    ///
    /// After [`PaxosError::TooLarge`] or [`PaxosError::Encode`], `value` was not proposed. After a
    /// timeout, it may still be chosen: a node keeps proposing the first value that it was given
    /// until a value is chosen or the node stops.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, `value` may still be chosen.
    pub async fn propose(&self, value: &V, timeout: Duration) -> Result<V, PaxosError> {
        let record = codec::encode(VERSION, value).map_err(PaxosError::Encode)?;
        if record.len() > MAX_VALUE_SIZE {
            return Err(PaxosError::TooLarge(record.len()));
        }

        self.shared.proposals.fetch_add(1, Ordering::Relaxed);
        let propose = async {
            if !self.shared.chosen.initialized() {
                let input = DriverMsg::Input(RegisterInput::Propose(record.into()));
                // The outer timeout limits this wait. A tell would refuse a `timeout` of zero.
                self.driver
                    .tell(input)
                    .timeout(Duration::MAX)
                    .await
                    .map_err(|_| PaxosError::Stopped)?;
            }
            self.wait_for_value().await
        };

        if let Ok(chosen) = tokio::time::timeout(timeout, propose).await {
            return chosen;
        }

        let missing = self.shared.missing_voters.lock().clone();
        if missing.is_empty() {
            Err(PaxosError::Timeout)
        } else {
            Err(PaxosError::VotersMissing(missing))
        }
    }

    /// Waits, without a time limit and without proposing, until this node learns the chosen value.
    ///
    /// # Errors
    ///
    /// Returns [`PaxosError::Decode`] or [`PaxosError::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn wait_for_value(&self) -> Result<V, PaxosError> {
        decode(self.wait_for(&self.shared.chosen).await?)
    }

    /// Waits, without a time limit, until this node knows the acceptors or the value. Once it does,
    /// its proposals need only a majority of the acceptors instead of all voters. Until then,
    /// the node logs a warning every 30 s with the voters that have not responded.
    ///
    /// # Errors
    ///
    /// Returns [`PaxosError::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn wait_until_joined(&self) -> Result<(), PaxosError> {
        self.wait_for(&self.shared.joined).await.copied()
    }

    async fn wait_for<'a, T>(&self, cell: &'a SetOnce<T>) -> Result<&'a T, PaxosError> {
        match select(pin!(cell.wait()), pin!(self.driver.terminated())).await {
            Either::Left((value, _)) => Ok(value),
            Either::Right(_) => Err(PaxosError::Stopped),
        }
    }

    /// Returns the chosen value if this node has learned it. `None` does not mean that no value is
    /// chosen.
    ///
    /// # Errors
    ///
    /// Returns [`PaxosError::Decode`] if the chosen value is not a `V`.
    pub fn chosen(&self) -> Result<Option<V>, PaxosError> {
        self.shared
            .chosen
            .get()
            .map(|record| decode(record))
            .transpose()
    }
}

/// Starts a [`PaxosRegister`] without a `Cluster`.
pub trait PaxosRegisterExt: Sized {
    /// Starts the register `name` on the node of `membership`, with its state in `journal`. It does
    /// not wait for other nodes.
    ///
    /// `voters` become the acceptors of a new register, and are asked about an existing one. This
    /// node need not be one of them.
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] if there are no voters, `name` is in use, or the journal is unusable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the register is not started.
    fn start(
        membership: &Membership,
        name: &str,
        voters: BTreeSet<NodeName>,
        journal: Journal,
    ) -> impl Future<Output = Result<Self, StartError>> + Send;
}

#[doc(hidden)]
impl<V: Serialize + DeserializeOwned> PaxosRegisterExt for PaxosRegister<V> {
    async fn start(
        membership: &Membership,
        name: &str,
        voters: BTreeSet<NodeName>,
        journal: Journal,
    ) -> Result<Self, StartError> {
        let shared = Arc::<Shared>::default();
        let driver = spawn(membership, name, voters, journal, Arc::clone(&shared)).await?;
        Ok(Self {
            driver,
            shared,
            value: PhantomData,
        })
    }
}

/// Opens the register, and spawns its actor.
fn spawn<'a>(
    membership: &'a Membership,
    name: &'a str,
    voters: BTreeSet<NodeName>,
    journal: Journal,
    shared: Arc<Shared>,
) -> BoxFuture<'a, Result<ActorRef<DriverMsg<PaxosHost>>, StartError>> {
    Box::pin(async move {
        if voters.is_empty() {
            return Err(StartError::NoVoters);
        }

        let system = &membership.system;
        let node = &membership.node;
        let journal = journal.claim(&format!("Paxos register {name:?}")).await?;

        // A system with a fixed seed draws the same number after each restart, so mix in the
        // node's generation.
        let empty = || RegisterState::new(system.random() ^ node.generation().number());
        let state = read_state(&journal).await?.unwrap_or_else(empty);
        let id = AcceptorId {
            node: local_member_id(node).name,
            journal_id: state.journal_id(),
        };

        let rng = ChaCha8Rng::seed_from_u64(system.random());
        let register = Register::open(Duration::ZERO, id.node.clone(), voters, state, rng);

        let host = PaxosHost {
            name: name.to_owned(),
            id,
            journal,
            peers: PeerGroup::new(membership, format!("greenroom/paxos/{name}")),
            shared,
        };

        let driver = system
            .spawn(format!("paxos-{name}"), once(Driver::new(register, host)))
            .restart(RestartType::Temporary)
            .essential()
            .await?;

        Ok(driver)
    })
}

fn decode<V: Serialize + DeserializeOwned>(record: &[u8]) -> Result<V, PaxosError> {
    codec::decode(record, VERSION, |other| other.unsupported()).map_err(PaxosError::Decode)
}

impl<V: 'static> Statistics for PaxosRegister<V> {
    const KIND: &'static str = "paxos_registers";

    async fn samples(&self) -> Option<Vec<Sample>> {
        if self.driver.is_stopped() {
            return None;
        }

        Some(samples! {
            /// 1 if this node knows the acceptors or the value
            "greenroom_paxos_joined" => self.shared.joined.initialized(),
            /// 1 if this node is an acceptor and does not know the value yet
            "greenroom_paxos_is_acceptor" => self.shared.is_acceptor.load(Ordering::Relaxed),
            /// 1 if this node knows the chosen value
            "greenroom_paxos_chosen" => self.shared.chosen.initialized(),
            /// Valid values that were proposed on this node
            "greenroom_paxos_proposals_total" => self.shared.proposals.load(Ordering::Relaxed),
        })
    }
}

impl<V> Clone for PaxosRegister<V> {
    fn clone(&self) -> Self {
        Self {
            driver: self.driver.clone(),
            shared: Arc::clone(&self.shared),
            value: PhantomData,
        }
    }
}

impl<V> fmt::Debug for PaxosRegister<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PaxosRegister")
            .field(&self.driver.path())
            .finish()
    }
}
