//! [`EntityRuntime`]: the types of entities and sagas on one node, and the calls that it makes.
//!
//! This folder owns the registry of the hosted types, and starts their workers. It also owns the
//! open calls of this process, and the polls of subscribers. The folders above add the public
//! methods of the runtime.

mod bursts;
pub(crate) mod gate;
mod health;
mod hosting;
mod polls;
pub(crate) mod registered;
pub(crate) mod resend;
mod session;
mod statistics;
mod step_queues;
pub(crate) mod waiting_polls;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::System;
use greenroom::codec::CodecError;
use greenroom_protocols::sharding::{ShardLease, Sharding};
use parking_lot::RwLock;

use self::gate::{Gate, PROBE_KEY_PREFIX};
use self::polls::Polls;
use self::registered::{MigrateReply, RegisteredType};
use self::session::Session;
use self::step_queues::StepQueues;
use self::waiting_polls::WaitingPolls;
use crate::handle::NodeContext;
use crate::memory::DEFAULT_BUDGET;
use crate::partitions::Partitions;
use crate::router::Router;
use crate::sagas::is_unit;
use crate::store::EntityStore;
use crate::store::records::StepReply;

type HostingHook = dyn Fn(Arc<RegisteredType>) -> BoxFuture<'static, ()> + Send + Sync;
type Observer = dyn Fn(&str, &str, ShardLease) + Send + Sync;

/// The durable entities of one node. Cheap to clone.
///
/// A `Cluster` has one. Create it yourself only if you assemble [`Sharding`] and a
/// [store](crate::store) by hand.
#[derive(Clone)]
pub struct EntityRuntime {
    shared: Arc<Shared>,
}

struct Shared {
    node: Arc<NodeContext>,
    router: Arc<Router>,
    /// The types that this node hosts, by name.
    types: RwLock<BTreeMap<String, Arc<RegisteredType>>>,
    /// Those of the types for which it has a client, by name.
    reply_migrations: RwLock<BTreeMap<&'static str, MigrateReply>>,
    step_queues: StepQueues,
    /// The admission of the calls to each type that this node has called.
    gates: RwLock<BTreeMap<&'static str, Arc<Gate>>>,
    /// The key in each shard to which probes are sent.
    probe_keys: OnceLock<Vec<String>>,
    observer: OnceLock<Box<Observer>>,
    before_hosting: OnceLock<Box<HostingHook>>,
    session: Arc<Session>,
    polls: Polls,
    waiting_polls: WaitingPolls,
}

impl EntityRuntime {
    /// Creates the runtime of a node. All nodes of the sharding group must use the same `store`.
    /// Its entities can keep 1 GiB in memory.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    pub fn new(system: &System, sharding: &Sharding, store: Arc<dyn EntityStore>) -> Self {
        Self::with_memory_budget(system, sharding, store, DEFAULT_BUDGET)
    }

    /// Like [`new`](Self::new), with the `bytes` that states, calls, writes and the store may keep
    /// in memory.
    ///
    /// See `docs/capacity.md#memory`.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    pub fn with_memory_budget(
        system: &System,
        sharding: &Sharding,
        store: Arc<dyn EntityStore>,
        bytes: usize,
    ) -> Self {
        let shared = Arc::new(Shared {
            node: Arc::new(NodeContext::new(system, sharding, store, bytes)),
            router: Arc::new(Router::new(sharding)),
            types: RwLock::default(),
            reply_migrations: RwLock::default(),
            step_queues: StepQueues::default(),
            gates: RwLock::default(),
            probe_keys: OnceLock::new(),
            observer: OnceLock::new(),
            before_hosting: OnceLock::new(),
            session: Session::new(sharding.unique_number(system)),
            polls: Polls::new(sharding.shard_count()),
            waiting_polls: WaitingPolls::default(),
        });

        let runtime = Self { shared };
        runtime.start_node();
        runtime
    }

    pub(crate) fn node(&self) -> &Arc<NodeContext> {
        &self.shared.node
    }

    pub(crate) fn router(&self) -> &Arc<Router> {
        &self.shared.router
    }

    pub(crate) fn system(&self) -> &System {
        &self.node().system
    }

    pub(crate) fn sharding(&self) -> &Sharding {
        &self.node().sharding
    }

    pub(crate) fn store(&self) -> &dyn EntityStore {
        &*self.node().store
    }

    pub(crate) fn partitions(&self) -> &Partitions {
        &self.node().partitions
    }

    pub(crate) fn session(&self) -> &Arc<Session> {
        &self.shared.session
    }

    pub(crate) fn waiting_polls(&self) -> &WaitingPolls {
        &self.shared.waiting_polls
    }

    fn gate(&self, name: &'static str) -> Arc<Gate> {
        if let Some(gate) = self.shared.gates.read().get(name) {
            return Arc::clone(gate);
        }

        let mut gates = self.shared.gates.write();
        let gate = gates
            .entry(name)
            .or_insert_with(|| Arc::new(Gate::new(name)));
        Arc::clone(gate)
    }

    fn probe_key(&self, shard: u32) -> &str {
        let keys = || self.sharding().key_per_shard(PROBE_KEY_PREFIX);
        &self.shared.probe_keys.get_or_init(keys)[shard as usize]
    }

    /// Returns the type `name`, if this node hosts it.
    pub(crate) fn registered(&self, name: &str) -> Option<Arc<RegisteredType>> {
        self.shared.types.read().get(name).cloned()
    }

    pub(crate) fn add_client(&self, name: &'static str, migrate_reply: MigrateReply) {
        let mut migrations = self.shared.reply_migrations.write();
        migrations.insert(name, migrate_reply);
    }

    pub(crate) fn step_queues(&self) -> &StepQueues {
        &self.shared.step_queues
    }

    /// Returns what converts the replies of the entities `name` to the version of this release.
    pub(crate) fn reply_migration(&self, name: &str) -> Result<MigrateReply, CodecError> {
        let hosted = self.registered(name);
        let hosted = hosted.and_then(|registered| registered.reply_migration());
        let of_client = || self.shared.reply_migrations.read().get(name).copied();

        hosted.or_else(of_client).ok_or_else(|| {
            CodecError::new(format!(
                "this node cannot read the replies of the entities {name:?}; call \
                 `Cluster::durable_client` for their type when it starts"
            ))
        })
    }

    /// Returns the record of the value in `result`, in the version of this release. The reply of an
    /// entity passes the migration of its type, and any other value passes `migrate`.
    pub(crate) fn read_result(
        &self,
        result: Bytes,
        migrate: &dyn Fn(Bytes) -> Result<Bytes, CodecError>,
    ) -> Result<Bytes, CodecError> {
        let Some(step) = StepReply::decode(&result)? else {
            return migrate(result);
        };

        match self.reply_migration(&step.entity_type) {
            Ok(migrate_reply) => migrate_reply(&step.command, step.reply),
            Err(_) if is_unit(&step.reply) => Ok(step.reply),
            Err(error) => Err(error),
        }
    }
}

impl fmt::Debug for EntityRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EntityRuntime")
            .field(&self.node().store)
            .finish()
    }
}
