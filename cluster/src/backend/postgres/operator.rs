//! [`OperatorKey`]: how the `greenroom` command proves that its role could start a node.
//!
//! # Design
//!
//! The command publishes a new key as a node does, in a row that never counts as a member. A secret
//! in the database would be simpler, but each dump and each reader would have it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::ready;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::System;
use greenroom::remote::{KeyDirectory, Node, NodeBuilderExt, NodeKey};
use greenroom_protocols::membership::MemberId;
use greenroom_protocols::postgres::Postgres;
use greenroom_protocols::replicated_log::NodeName;
use greenroom_protocols::replicated_log::external::{ClusterTables, MemberRow};
use parking_lot::Mutex;

use super::database::{SCHEMA_PREFIX, schema, within};
use crate::backend::shared_settings::READ_ONLY;
use crate::config::handshake_name;
use crate::error::ClusterError;

/// The nodes remove the row after three times this, which is longer than any request.
const TTL: Duration = Duration::from_secs(30);

const URL: &str = "postgres.url";

/// Returns the names of the clusters in the database.
pub(crate) async fn cluster_names(postgres: &Postgres) -> Result<Vec<String>, ClusterError> {
    let schemas = within(ClusterTables::schemas(postgres)).await;
    let schemas = schemas.map_err(|error| ClusterError::config(URL, error.to_string()))?;

    let names = schemas
        .iter()
        .filter_map(|schema| schema.strip_prefix(SCHEMA_PREFIX));
    Ok(names.map(str::to_owned).collect())
}

/// A published key, and the node without a port that has its private half.
#[derive(Debug)]
pub(crate) struct OperatorKey {
    pub(crate) node: Node,
    tables: ClusterTables,
    members: Arc<KnownMembers>,
    process: i64,
}

/// The members as of the last read, whose keys the command accepts.
#[derive(Debug, Default)]
struct KnownMembers(Mutex<Vec<MemberRow>>);

impl KeyDirectory for KnownMembers {
    fn node_of<'a>(&'a self, public_key: &'a [u8]) -> BoxFuture<'a, Option<NodeName>> {
        let members = self.0.lock();
        let owner = members
            .iter()
            .find(|member| member.public_key == public_key);
        ready(owner.map(|owner| owner.id.name.clone())).boxed()
    }
}

fn failed(error: impl Display) -> ClusterError {
    ClusterError::config(URL, error.to_string())
}

impl OperatorKey {
    /// Publishes a new key in the schema of `cluster`.
    pub(crate) async fn publish(
        system: &System,
        postgres: Postgres,
        cluster: &str,
    ) -> Result<Self, ClusterError> {
        // A migration waits for the connections that have the name of the nodes.
        let postgres = postgres.schema(&schema(cluster)).for_tool();
        let cluster_id = read_cluster_id(&postgres).await?;

        #[allow(
            clippy::disallowed_methods,
            reason = "two processes with the same seed must not share a name"
        )]
        let process = RandomState::new().hash_one(());
        let name = format!("operator-{process:016x}");

        let key = NodeKey::generate().map_err(|error| ClusterError::start("the key", error))?;
        let members = Arc::<KnownMembers>::default();
        let node = Node::builder(&name, "127.0.0.1:0")
            .cluster_name(handshake_name(cluster, cluster_id))
            .newest_version_only()
            .without_listener()
            .published_key(key.clone(), members.clone());
        let node = node.start(system).await;
        let node = node.map_err(|error| ClusterError::start("the node", error))?;

        let own = MemberRow {
            process: process.cast_signed(),
            id: MemberId {
                name: name.parse().expect("the name is valid"),
                generation: node.generation(),
            },
            address: String::new(),
            public_key: key.public_key().to_vec(),
            settings: String::new(),
            ttl: TTL,
            version: 0,
            healths: BTreeMap::new(),
            has_left: true,
        };

        // Only a round needs the ID of the store.
        let tables = ClusterTables::new(&postgres, "");
        tables.publish_operator(&own).await.map_err(|error| {
            let reason = format!(
                "cannot publish a key: {error}; use the primary, a role with the privileges of a \
                 node, and the release of the command that the nodes have"
            );
            ClusterError::config(URL, reason)
        })?;

        Ok(Self {
            node,
            tables,
            members,
            process: own.process,
        })
    }

    /// Returns the name and the address of each node that may be running. There is at least one.
    /// If some refuse changes, it returns only those, so that no command gets past them by chance.
    pub(crate) async fn find_nodes(&self) -> Result<Vec<(String, String)>, ClusterError> {
        let members = self.tables.members().await.map_err(failed)?;
        let is_read_only = |member: &MemberRow| member.settings.contains(READ_ONLY);
        let has_read_only = members.iter().any(is_read_only);
        let with_key = members.iter().filter(|member| {
            !member.public_key.is_empty() && is_read_only(member) == has_read_only
        });
        let nodes: Vec<_> = with_key
            .map(|member| (member.id.name().to_owned(), member.address.clone()))
            .collect();

        if nodes.is_empty() {
            let reason = if members.is_empty() {
                "no node of the cluster is running"
            } else {
                "the nodes have certificates, and accept no key from the database; use their \
                 `admin.listen` as the endpoint"
            };
            return Err(ClusterError::config(URL, reason));
        }

        *self.members.0.lock() = members;
        Ok(nodes)
    }

    pub(crate) async fn renew(&self) -> Result<(), ClusterError> {
        self.tables
            .renew_operator(self.process)
            .await
            .map_err(failed)
    }

    pub(crate) async fn withdraw(&self) -> Result<(), ClusterError> {
        self.tables
            .withdraw_operator(self.process)
            .await
            .map_err(failed)
    }
}

async fn read_cluster_id(postgres: &Postgres) -> Result<u8, ClusterError> {
    let state = within(ClusterTables::inspect_any(postgres)).await;
    let reason = match state {
        Ok(Some(state)) => return Ok(state.cluster_id),
        Ok(None) => format!(
            "no cluster on PostgreSQL alone has started in {}; for one on Raft or etcd, use the \
             `admin.listen` of a node as the endpoint",
            postgres.location()
        ),
        Err(error) => error.to_string(),
    };
    Err(ClusterError::config(URL, reason))
}
