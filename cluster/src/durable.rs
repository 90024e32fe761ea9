//! The methods of [`Cluster`] that start durable entities and their projections.

#[cfg(any(feature = "postgres", feature = "testkit"))]
use std::{future::ready, sync::Arc};

#[cfg(any(feature = "postgres", feature = "testkit"))]
use futures::FutureExt;
use greenroom::Failure;
use greenroom_durable::{DurableConfig, DurableEntities, DurableEntity, Projection, ProjectionRef};
#[cfg(any(feature = "postgres", feature = "testkit"))]
use greenroom_durable::{Inbox, InboxStatistics};

use crate::cluster::Cluster;
use crate::components::ClusterExt;
use crate::error::ClusterError;
#[cfg(feature = "testkit")]
use crate::stored_types::Registered;

impl Cluster {
    /// Hosts the durable entities of type `E`, which are stored in the cluster or in PostgreSQL.
    /// `factory` creates the part of an entity that is not stored. A cluster on etcd needs
    /// `postgres.url` for this method.
    ///
    /// See `docs/entities/entities.md`.
    ///
    /// The entities run only on the nodes that have started their type. The others use
    /// [`durable_client`](Self::durable_client). Waits until a majority of the voters is running,
    /// or on etcd, until etcd responds.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the type's name is in use, the database cannot be reached, or
    /// the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, some of the supporting actors may keep running.
    pub async fn durable<E: DurableEntity>(
        &self,
        factory: impl Fn(&E::Key) -> E + Send + Sync + 'static,
    ) -> Result<DurableEntities<E>, ClusterError> {
        self.durable_with(DurableConfig::default(), factory).await
    }

    /// Like [`durable`](Self::durable), with the settings of the type on this node.
    ///
    /// # Errors
    ///
    /// Same as [`durable`](Self::durable), and if a limit in `config` is zero.
    ///
    /// # Cancel safety
    ///
    /// Same as [`durable`](Self::durable).
    pub async fn durable_with<E: DurableEntity>(
        &self,
        config: DurableConfig,
        factory: impl Fn(&E::Key) -> E + Send + Sync + 'static,
    ) -> Result<DurableEntities<E>, ClusterError> {
        let start = async {
            #[cfg(feature = "testkit")]
            self.register_types(E::NAME, Registered::entity::<E>(&config));
            let entities = self.entity_runtime().await?.start(config, factory).await?;
            self.host_shards(self.services().await?.sharding, E::NAME);
            self.registry()
                .inspect(|inspector| inspector.statistics(E::NAME, &entities));

            Ok(entities)
        };

        self.start_component("sharded type", E::NAME, start).await
    }

    /// Returns a handle to the durable entities of type `E`, without hosting any. It stays valid if
    /// this node hosts them later.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the store cannot be opened, or the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it can be called again.
    pub async fn durable_client<E: DurableEntity>(
        &self,
    ) -> Result<DurableEntities<E>, ClusterError> {
        Ok(self.entity_runtime().await?.entities())
    }

    /// Turns the rows of `inbox` into messages, starts of sagas and signals. A cluster has one
    /// inbox. Call this on each node that may take its rows, after starting the entities and the
    /// sagas. One of those nodes does it at a time.
    ///
    /// It returns once the table and the SQL function `greenroom_send` exist. The first cluster
    /// that starts an inbox in PostgreSQL becomes its owner, and no other takes its rows.
    ///
    /// See `docs/entities/inbox.md`.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the database cannot be reached, the table cannot be created or
    /// used, another cluster owns it, a setting is invalid, or this node has an inbox already.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, some of the supporting actors may keep running.
    #[cfg(any(feature = "postgres", feature = "testkit"))]
    pub async fn inbox(&self, inbox: Inbox) -> Result<(), ClusterError> {
        let name = InboxStatistics::ENTITY_TYPE;
        let start = async {
            let runtime = self.entity_runtime().await?;

            // Starting from the ID of the databases covers a backup from before the first inbox.
            let store_id = self.backend().store_id();
            let check = self.0.release_check.clone();
            let store = runtime.clone();
            let find_data_id = Box::new(move || check.data_id(&store, store_id.clone()));

            let cluster_name = &self.0.config.cluster_name;
            let statistics = runtime
                .start_inbox(inbox, cluster_name, find_data_id)
                .await?;
            self.host_shards(self.services().await?.sharding, name);
            self.registry()
                .inspect(|inspector| inspector.statistics(name, &statistics));

            let check = move || ready(statistics.other_owner()).boxed();
            self.registry().add_check(Arc::new(check));

            Ok(())
        };

        self.registry().start("the inbox", Box::pin(start)).await
    }

    /// Pauses the timers, tasks and sagas of all nodes, like `greenroom tasks pause`. That lasts
    /// across restarts. Attempts that have begun finish, and calls and messages are handled.
    ///
    /// It returns once this node has paused. The others follow within a tenth of a shard lease.
    ///
    /// # Errors
    ///
    /// Fails if the cluster has no leader, or the node has stopped. The work may be paused all the
    /// same.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it can be called again.
    pub async fn pause_tasks(&self) -> Result<(), Failure> {
        Ok(self.services().await?.sharding.pause().await?)
    }

    /// Resumes the timers, tasks and sagas after [`pause_tasks`](Self::pause_tasks) or a restore,
    /// like `greenroom tasks resume`.
    ///
    /// See `docs/cluster/backup.md#restore`.
    ///
    /// # Errors
    ///
    /// Same as [`pause_tasks`](Self::pause_tasks).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it can be called again.
    pub async fn resume_tasks(&self) -> Result<(), Failure> {
        Ok(self.services().await?.sharding.resume().await?)
    }

    /// Runs a projection for the shards that this node owns. Call it on each node that hosts the
    /// entities, after [`durable`](Self::durable).
    ///
    /// See `docs/entities/projections.md`.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if this node does not host `E` or already runs the projection, or a
    /// setting is invalid.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the projection is not started.
    pub async fn project<E: DurableEntity>(
        &self,
        projection: Projection<E>,
    ) -> Result<ProjectionRef<E>, ClusterError> {
        let name = format!("{}/{}", E::NAME, projection.name());
        #[cfg(feature = "testkit")]
        self.register_types(&name, Registered::Projection);

        let started = self
            .entity_runtime()
            .await?
            .project(projection)
            .map_err(|error| ClusterError::start("a projection", error))?;
        self.registry()
            .inspect(|inspector| inspector.statistics(&name, &started));

        Ok(started)
    }
}
