//! [`EntityHost`]: what the entities of one type share on one node, and how that is started.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::trace::Tracer;
use greenroom::{Failure, SpawnError};

use super::activation::request_filter::FilterUsage;
use super::actor::EntityActor;
use super::cache::StateCache;
use super::definition::DurableEntity;
use super::instance::{CanonicalCommand, EntityType, Factory, IsRepeat, erase};
use crate::attempt::TaskKind;
use crate::capability::Capability;
use crate::config::DurableConfig;
use crate::handle::SharedEngine;
use crate::runtime::EntityRuntime;
use crate::runtime::registered::RegisteredType;
use crate::workers::permit_server::PermitServer;
use crate::workers::permits::PermitClient;
use crate::workers::task_gate::TaskGate;
use crate::workers::task_runner::{StartAttempt, TaskRunner};

pub(crate) struct EntityHost {
    pub(crate) runtime: EntityRuntime,
    pub(super) engine: Arc<SharedEngine>,
    pub(super) registered: Arc<RegisteredType>,
    pub(super) factory: Box<Factory>,
    pub(super) is_repeat: IsRepeat,
    pub(super) canonical_command: CanonicalCommand,
    /// See [`DurableEntity::KEEPS_MARKS`].
    pub(super) keeps_marks: bool,
    pub(super) cache: Arc<StateCache>,
    pub(super) request_filters: Arc<FilterUsage>,
    pub(super) permits: PermitServer,
}

impl EntityHost {
    /// Returns the name of the type.
    pub(super) fn name(&self) -> &Arc<str> {
        self.engine.name()
    }

    pub(super) fn config(&self) -> &DurableConfig {
        self.engine.config()
    }

    pub(super) fn tracer(&self) -> &Tracer {
        self.runtime.system().tracer()
    }
}

impl EntityRuntime {
    /// Hosts `E` with a name, kinds of tasks and capabilities that are only known at run time.
    pub(crate) async fn start_as<E: DurableEntity>(
        &self,
        name: &str,
        task_kinds: Vec<TaskKind>,
        capabilities: BTreeSet<Capability>,
        factory: impl Fn(&E::Key) -> E + Send + Sync + 'static,
    ) -> Result<(), SpawnError> {
        let entity_type = EntityType {
            task_kinds,
            capabilities,
            ..erase(factory)
        };
        self.start_entities(name, DurableConfig::default(), entity_type)
            .await
    }

    /// Hosts the entities `name`. It is not generic, so that it is compiled in this crate.
    pub(crate) fn start_entities<'a>(
        &'a self,
        name: &'a str,
        config: DurableConfig,
        entity_type: EntityType,
    ) -> BoxFuture<'a, Result<(), SpawnError>> {
        Box::pin(async move {
            let task_kinds = entity_type.task_kinds;
            if let Err(problem) = validate(&config, &task_kinds) {
                let text = format!("cannot start the entities {name:?}: {problem}");
                return Err(SpawnError::Failed(Failure::message(text)));
            }

            // Now, because an outcome can arrive before any handler has asked on this node.
            for asked in entity_type.asked_types {
                self.add_client(asked.name, asked.migrate_reply);
            }

            let engine = SharedEngine::new(self.node(), name, config, &task_kinds);
            engine.update(|engine| engine.set_feed_kind(entity_type.feed_kind));
            let commands = Some(entity_type.commands);
            let registered = RegisteredType::new(&engine, entity_type.capabilities, commands);
            let host = Arc::new(EntityHost {
                runtime: self.clone(),
                engine: Arc::clone(&engine),
                registered: Arc::clone(&registered),
                factory: entity_type.factory,
                is_repeat: entity_type.is_repeat,
                canonical_command: entity_type.canonical_command,
                keeps_marks: entity_type.keeps_marks,
                cache: StateCache::new(&self.node().memory),
                request_filters: Arc::default(),
                permits: PermitServer::new(&engine),
            });

            let actor_host = Arc::clone(&host);
            let actor = move |key: &str| EntityActor::new(&actor_host, key);
            let actors = self.host(registered, actor).await?;
            let sweeps = Arc::clone(&host.cache).run_sweeps(Arc::clone(&engine));
            self.spawn_worker(&actors, sweeps.boxed());

            if !task_kinds.is_empty() {
                // Each attempt gets an instance of its own.
                let start: Box<StartAttempt> = Box::new(move |task, attempt| {
                    (host.factory)(&task.summary.entity)?.attempt(&task.payload, attempt)
                });
                let runner = TaskRunner::new(&engine, self.router(), task_kinds, start);
                self.spawn_worker(&actors, runner.run().boxed());
                let gate = TaskGate::new(&engine, Arc::<SharedEngine>::clone(&engine));
                self.spawn_worker(&actors, gate.run().boxed());

                let permits = PermitClient::new(&engine, self.router());
                self.spawn_worker(&actors, permits.run().boxed());
            }
            Ok(())
        })
    }
}

fn validate(config: &DurableConfig, task_kinds: &[TaskKind]) -> Result<(), String> {
    config.validate().map_err(|error| error.to_string())?;
    task_kinds.iter().try_for_each(TaskKind::validate)
}
