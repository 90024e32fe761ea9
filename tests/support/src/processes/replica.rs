//! How a node begins to keep a log.

use std::error::Error;
use std::time::Duration;

use greenroom::System;
use greenroom::remote::{Node, NodeBuilder};
use greenroom_protocols::journal::{Journal, JournalStore, RedbStorage};
use greenroom_protocols::replicated_log::{MemberKind, RaftConfig, ReplicatedLog, StateMachine};
use redb::{Database, DatabaseError};
use tokio::time::{Instant, sleep};

use super::node_spec::NodeSpec;

/// Longer than a node takes to end.
const DATABASE_LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// A node that has begun, and where it writes.
pub struct RunningNode {
    pub system: System,
    pub node: Node,
    /// Those of its logs.
    pub raft_config: RaftConfig,
    journal_store: JournalStore,
}

impl RunningNode {
    /// Starts the node of this seat, and prints where it listens. Its journals are in a file, which
    /// a killed node finds again.
    pub async fn start(spec: &NodeSpec) -> Result<Self, Box<dyn Error>> {
        Self::start_with(spec, spec.node_builder()).await
    }

    /// As [`at`](Self::at), with settings of its own.
    pub async fn start_with(spec: &NodeSpec, node: NodeBuilder) -> Result<Self, Box<dyn Error>> {
        let system = System::new(spec.name());
        let node = node.start(&system).await?;
        println!("{}", node.address());
        let file = format!("{}.redb", spec.name());
        // The node of an earlier run may be about to end, and have it open.
        let started_at = Instant::now();
        let storage = loop {
            match Database::create(&file) {
                Err(DatabaseError::DatabaseAlreadyOpen)
                    if started_at.elapsed() < DATABASE_LOCK_TIMEOUT =>
                {
                    sleep(DATABASE_LOCK_TIMEOUT / 100).await;
                }
                database => break RedbStorage::from_database(database?)?,
            }
        };
        let journal_store = JournalStore::open(&system, "journals", storage).await?;
        Ok(Self {
            system,
            node,
            raft_config: RaftConfig::default(),
            journal_store,
        })
    }

    /// Opens its replica of a log that these keep.
    pub async fn open_log<A: StateMachine>(
        &self,
        members: impl IntoIterator<Item = String>,
        name: &str,
    ) -> Result<ReplicatedLog<A>, Box<dyn Error>> {
        let mut log = ReplicatedLog::builder(&self.node, name).config(self.raft_config.clone());
        for name in members {
            log = log.initial_member(name.parse()?, MemberKind::Voter, name);
        }
        let journal = self.journal(name);
        Ok(log.start(&self.system, journal).await?)
    }

    pub fn journal(&self, name: &str) -> Journal {
        self.journal_store.journal(name)
    }
}

/// Starts the node of this seat with a replica of the one log that all of them keep.
pub async fn start_replica<A: StateMachine>(
    spec: &NodeSpec,
) -> Result<(System, Node, ReplicatedLog<A>), Box<dyn Error>> {
    let running = RunningNode::start(spec).await?;
    let log = running.open_log(spec.node_names(), "example").await?;
    Ok((running.system, running.node, log))
}
