//! [`EntityRuntime`]: the types of entities and sagas on one node, and the calls that it makes.
//!
//! This folder owns the registry of the hosted types, and starts their workers. It also owns the
//! open calls of this process, and the polls of subscribers. The folders above add the public
//! methods of the runtime.

mod health;
mod hosting;
mod polls;
pub(super) mod registered;
pub(super) mod resend;
mod session;
pub(super) mod waiting_polls;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::System;
use greenroom::codec::CodecError;
use parking_lot::RwLock;

use self::polls::Polls;
use self::registered::RegisteredType;
use self::session::Session;
use self::waiting_polls::WaitingPolls;
use super::handle::NodeContext;
use super::partitions::Partitions;
use super::router::Router;
use super::store::EntityStore;
use super::store::records::StepReply;
use crate::sharding::{ShardLease, Sharding};

type HostingHook = dyn Fn(Arc<RegisteredType>) -> BoxFuture<'static, ()> + Send + Sync;
type Observer = dyn Fn(&str, &str, ShardLease) + Send + Sync;

/// The durable entities of one node. Cheap to clone.
///
/// A `Cluster` has one. Create it yourself only if you assemble [`Sharding`] and a
/// [store](super::store) by hand.
#[derive(Clone)]
pub struct EntityRuntime {
    shared: Arc<Shared>,
}

struct Shared {
    node: Arc<NodeContext>,
    router: Arc<Router>,
    /// The types that this node hosts, by name.
    types: RwLock<BTreeMap<String, Arc<RegisteredType>>>,
    observer: OnceLock<Box<Observer>>,
    before_hosting: OnceLock<Box<HostingHook>>,
    session: Arc<Session>,
    polls: Polls,
    waiting_polls: WaitingPolls,
}

impl EntityRuntime {
    /// Creates the runtime of a node. All nodes of the sharding group must use the same `store`.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    pub fn new(system: &System, sharding: &Sharding, store: Arc<dyn EntityStore>) -> Self {
        let shared = Arc::new(Shared {
            node: Arc::new(NodeContext::new(system, sharding, store)),
            router: Arc::new(Router::new(sharding)),
            types: RwLock::default(),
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

    pub(super) fn session(&self) -> &Arc<Session> {
        &self.shared.session
    }

    pub(super) fn waiting_polls(&self) -> &WaitingPolls {
        &self.shared.waiting_polls
    }

    /// Returns the type `name`, if this node hosts it.
    pub(crate) fn registered(&self, name: &str) -> Option<Arc<RegisteredType>> {
        self.shared.types.read().get(name).cloned()
    }

    /// Returns the record of the value in `result`. The reply of an entity is migrated if this node
    /// has started its type.
    pub(crate) fn value_of(&self, result: Bytes) -> Result<Bytes, CodecError> {
        let Some(step) = StepReply::decode(&result)? else {
            return Ok(result);
        };

        match self.registered(&step.entity_type) {
            Some(registered) => registered.migrate_reply(&step.command, step.reply),
            None => Ok(step.reply),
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
