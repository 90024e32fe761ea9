//! Adapter for greenroom's `KvActor`, with the default settings and mutual TLS on all connections.

use std::future::pending;

use ::greenroom::ActorRef;
use ::greenroom::remote::TestCa;
use ::greenroom::replicated_log::{
    KvActor, KvActorCalls as _, KvActorMsg, KvCommand, SessionRequest, SessionResponse,
};
use ::greenroom::unstable::journal::FileStorage;

use super::super::NODE_NAMES;
use super::super::replica_process::{
    ReplicaProcess, hand_over_to_first, start_child_node, start_node, start_replica,
};
use super::workload::{self, CLIENTS, KvClient, Operation};
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::Load;

/// A client with a session of its own, so that each put is applied at most once.
struct Client {
    store: ActorRef<KvActorMsg>,
    session: u64,
    seq: u64,
}

impl KvClient for Client {
    async fn put(&mut self, key: String, value: Vec<u8>) -> Result<u64, BoxError> {
        self.seq += 1;
        let request = SessionRequest::Command {
            client: self.session,
            seq: self.seq,
            command: KvCommand::Put(key, value),
        };

        match self.store.propose(request).await?? {
            SessionResponse::Applied(revision) => Ok(revision?),
            other => Err(format!("a put returned {other:?}").into()),
        }
    }

    async fn get(&mut self, key: String) -> Result<Option<(Vec<u8>, u64)>, BoxError> {
        let entry = self.store.get(key).await??;
        Ok(entry.map(|entry| (entry.value, entry.version)))
    }
}

/// Runs one round, in which the clients share `connections` connections to the leader.
pub(in crate::systems) async fn run(
    load: Load,
    operation: Operation,
    connections: u64,
) -> RoundResult {
    let dir = tempfile::tempdir()?;
    let ca = TestCa::new()?;
    let mut servers = Vec::new();
    let mut addresses = Vec::new();
    for name in NODE_NAMES {
        let mut server = ReplicaProcess::spawn("kv", dir.path(), name, &ca.issue(name)?)?;
        addresses.push(server.read_line()?);
        servers.push(server);
    }

    for server in &mut servers {
        server.send_line(&serde_json::json!(addresses))?;
    }

    // The first server prints a line when it has become the leader.
    servers[0].read_line()?;
    let mut nodes = Vec::new();
    let mut clients = Vec::new();
    for number in 0..connections {
        let name = format!("client{number}");
        let (system, node) = start_node(&name, &ca.issue(&name)?).await?;
        let leader = node.connect(addresses[0].clone()).await?;
        let store: ActorRef<KvActorMsg> = leader.lookup("kv").await?;
        for _ in 0..CLIENTS / connections {
            let response = store.propose(SessionRequest::Open).await??;
            let SessionResponse::Opened(session) = response else {
                return Err(format!("opening a session returned {response:?}").into());
            };

            let store = store.clone();
            clients.push(Client {
                store,
                session,
                seq: 0,
            });
        }

        nodes.push((system, node));
    }

    workload::run(load, operation, clients).await
}

/// Runs a server in a child process, with its journal in the working directory.
pub(in crate::systems) async fn serve() -> Result<(), BoxError> {
    let (system, node, addresses) = start_child_node().await?;
    let log = start_replica(&system, &node, &addresses, FileStorage::open(node.name())?).await?;
    let served = log.clone();
    let store = system
        .spawn("kv", move || KvActor::new(served.clone()))
        .await?;
    node.publish("kv", &store);

    if node.name() != NODE_NAMES[0] {
        return hand_over_to_first(&log).await;
    }

    log.wait_for_leadership().await?;
    println!("leading");
    pending().await
}
