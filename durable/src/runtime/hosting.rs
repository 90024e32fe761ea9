//! How a node starts the actors and the workers of a type, whether of entities or of sagas.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use greenroom::panic::catch_panic;
use greenroom::remote::RemoteMessage;
use greenroom::{Actor, Failure, KeyedActors, SpawnError};
use greenroom_protocols::sharding::ShardLease;
use smol_str::SmolStr;

use super::registered::RegisteredType;
use super::{EntityRuntime, HostingHook};
use crate::handle::SharedEngine;
use crate::workers::expiry::CallExpiry;
use crate::workers::loader::Loader;
use crate::workers::reader::Reader;
use crate::workers::sender::Sender;
use crate::workers::timers::TimerReader;
use crate::workers::writer::Writer;

/// Empties the registries, whose entries refer to the runtime, even if the node is killed.
struct ClearOnDrop {
    runtime: EntityRuntime,
}

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        self.runtime.router().clear();

        // They are dropped after the lock is released.
        let types = std::mem::take(&mut *self.runtime.shared.types.write());
        drop(types);
    }
}

impl EntityRuntime {
    /// Starts the tasks that serve all types, until the system terminates.
    pub(super) fn start_node(&self) {
        let guard = ClearOnDrop {
            runtime: self.clone(),
        };
        self.system().spawn_task(async move {
            // Moves the whole guard into the task, and not only the field that is used.
            let guard = guard;
            guard.runtime.system().terminated().await;
        });

        for partition in 0..self.partitions().count() {
            let writer = Writer::new(self.node(), partition).run();
            let system = self.system().clone();
            let terminated = async move { drop(system.terminated().await) };

            let name = "the writer of the entities".to_owned();
            self.supervise(name, writer.boxed(), terminated.boxed());
        }
    }

    /// Asks for shards of the type, starts the workers that every type needs, and routes the
    /// requests for each key to an `actor`.
    pub(crate) async fn host<A: Actor<Msg: RemoteMessage>>(
        &self,
        registered: Arc<RegisteredType>,
        actor: impl Fn(&str) -> A + Send + Sync + 'static,
    ) -> Result<KeyedActors<SmolStr, A::Msg>, SpawnError> {
        if let Some(hook) = self.shared.before_hosting.get() {
            hook(Arc::clone(&registered)).await;
        }

        let engine = Arc::clone(&registered.engine);
        let name = &**engine.name();
        let _starting = self.router().starting.lock().await;
        // Calls through a client are resent, so they continue with the hosted type.
        if self.registered(name).is_none() {
            self.router().stop_client(name).await;
        }

        let runtime = self.clone();
        let type_name = Arc::clone(engine.name());
        let actor = move |key: &SmolStr, lease| {
            if let Some(observer) = runtime.shared.observer.get() {
                observer(&type_name, key, lease);
            }
            actor(key)
        };

        let config = engine.config();
        let capacity = config.mailbox_capacity;
        let max_active = self.node().memory.max_actors(self.engines().len());
        let max_active = max_active.min(config.max_active);
        let actors = self.sharding().sharded_actors_with(name, actor, |options| {
            options
                .passivate_after(config.passivate_after)
                .max_active(max_active)
                .mailbox(move |mailbox| mailbox.capacity(capacity))
        });
        let actors = actors.await?;

        for worker in self.workers_of(&engine) {
            self.spawn_worker(&actors, worker);
        }
        self.router().add_actors(name, actors.clone());
        self.shared
            .types
            .write()
            .insert(name.to_owned(), registered);
        self.divide_buffers();
        Ok(actors)
    }

    /// Gives each type an equal part of the memory for writes and messages, so that a type whose
    /// writes are stuck leaves the others theirs.
    fn divide_buffers(&self) {
        let engines = self.engines();
        let size = self.node().memory.buffer_size(engines.len());
        for engine in engines {
            engine.update(|engine| engine.limit_buffers(size));
        }
    }

    fn workers_of(&self, engine: &Arc<SharedEngine>) -> Vec<BoxFuture<'static, !>> {
        let mut workers = Vec::new();
        for partition in 0..self.partitions().count() {
            workers.push(Loader::new(engine, partition).run().boxed());
            workers.push(Reader::new(engine, partition).run().boxed());
            workers.push(TimerReader::new(engine, partition).run().boxed());
        }

        workers.push(CallExpiry::new(engine).run().boxed());
        workers.push(Sender::new(engine, self.router()).run().boxed());
        workers
    }

    /// Runs `worker` as long as the `actors` of its type.
    pub(crate) fn spawn_worker<M: RemoteMessage>(
        &self,
        actors: &KeyedActors<SmolStr, M>,
        worker: BoxFuture<'static, !>,
    ) {
        let name = format!("a task of the entities {:?}", actors.name());
        let actors = actors.clone();
        let terminated = async move { _ = actors.terminated().await };
        self.supervise(name, worker, terminated.boxed());
    }

    /// Runs `worker` until `end`. Without it, the node would look healthy but store or deliver
    /// nothing, so a panic fails the node.
    fn supervise(
        &self,
        name: String,
        mut worker: BoxFuture<'static, !>,
        end: BoxFuture<'static, ()>,
    ) {
        let system = self.system().clone();
        self.system().spawn_task(async move {
            let panic = poll_fn(|cx| match catch_panic(|| worker.as_mut().poll(cx)) {
                Ok(_) => Poll::Pending,
                Err(panic) => Poll::Ready(panic),
            });
            if let Either::Left((panic, _)) = select(panic, end).await {
                system.fail(Failure::message(format!("{name} panicked: {panic}")));
            }
        });
    }

    /// Calls `observer` with the type, key and lease of each entity that this node activates.
    #[doc(hidden)]
    pub fn observe_activations(
        &self,
        observer: impl Fn(&str, &str, ShardLease) + Send + Sync + 'static,
    ) {
        self.shared.observer.get_or_init(|| Box::new(observer));
    }

    /// Makes each type wait for `hook` before it asks for shards.
    pub(crate) fn before_hosting(&self, hook: Box<HostingHook>) {
        self.shared.before_hosting.get_or_init(|| hook);
    }
}
