//! Starts a node with a journal store and opens its replicated logs.

use std::error::Error;
use std::io;
use std::time::Duration;

use greenroom::System;
use greenroom::journal::{FileStorage, Journal, JournalStore, StorageError};
use greenroom::remote::Node;
use greenroom::replicated_log::{MemberKind, ReplicatedLog, StateMachine};
use tokio::time::{Instant, sleep};

use super::node_spec::NodeSpec;

/// How long to wait for a previous process to release the storage.
const STORAGE_LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// A started node with its actor system and journal store.
pub struct RunningNode {
    pub system: System,
    pub node: Node,
    journal_store: JournalStore,
}

impl RunningNode {
    /// Starts the node described by `spec` and prints its listen address. Its journals are stored
    /// in a directory, which the node reopens after a restart.
    pub async fn start(spec: &NodeSpec) -> Result<Self, Box<dyn Error>> {
        let system = System::new(spec.name());
        let node = spec.node_builder().start(&system).await?;
        println!("{}", node.address());
        let directory = format!("{}.journals", spec.name());
        // A process from an earlier run may still be exiting and hold the file lock.
        let started_at = Instant::now();
        let storage = loop {
            match FileStorage::open(&directory) {
                Err(error) if is_locked(&error) && started_at.elapsed() < STORAGE_LOCK_TIMEOUT => {
                    sleep(STORAGE_LOCK_TIMEOUT / 100).await;
                }
                storage => break storage?,
            }
        };
        let journal_store = JournalStore::open(&system, "journals", storage).await?;
        Ok(Self {
            system,
            node,
            journal_store,
        })
    }

    /// Opens this node's replica of the log `name`, with `members` as the initial voters.
    pub async fn open_log<A: StateMachine>(
        &self,
        members: impl IntoIterator<Item = String>,
        name: &str,
    ) -> Result<ReplicatedLog<A>, Box<dyn Error>> {
        let mut log = ReplicatedLog::builder(&self.node, name);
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

fn is_locked(error: &StorageError) -> bool {
    let source = error.source().and_then(|it| it.downcast_ref::<io::Error>());
    source.is_some_and(|error| error.kind() == io::ErrorKind::ResourceBusy)
}

/// Starts the node described by `spec`, with a replica of a log in which all nodes are voters.
pub async fn start_replica<A: StateMachine>(
    spec: &NodeSpec,
) -> Result<(System, Node, ReplicatedLog<A>), Box<dyn Error>> {
    let running = RunningNode::start(spec).await?;
    let log = running.open_log(spec.node_names(), "example").await?;
    Ok((running.system, running.node, log))
}
