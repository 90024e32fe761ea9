//! [`Client`]: a key-value client that tries each node in turn until one responds.

use std::error::Error;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::replicated_log::{
    KvActorCalls as _, KvActorMsg, KvCommand, ProposeError, SessionRequest, SessionResponse,
    VersionConflict, Versioned,
};
use tokio::time::sleep;

/// A client session. Each write has a sequence number, by which the log deduplicates retries.
pub struct Client {
    node: Node,
    addresses: Vec<String>,
    store: Option<ActorRef<KvActorMsg>>,
    client_id: u64,
    last_seq: u64,
}

/// The maximum number of attempts per request, across all nodes.
const MAX_ATTEMPTS: usize = 150;
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Client {
    pub async fn connect(addresses: Vec<String>) -> Result<Self, Box<dyn Error>> {
        let node = Node::builder("client", "127.0.0.1:0")
            .down_after(Duration::from_secs(1))
            .start(&System::new("client"))
            .await?;
        let mut client = Self {
            node,
            addresses,
            store: None,
            client_id: 0,
            last_seq: 0,
        };

        let response = client
            .ask_with_retry(async |store| store.propose(SessionRequest::Open).await)
            .await?;
        let SessionResponse::Opened(client_id) = response else {
            return Err(format!("failed to register the client: {response:?}").into());
        };

        client.client_id = client_id;
        Ok(client)
    }

    /// Applies `command` exactly once.
    pub async fn execute(
        &mut self,
        command: KvCommand,
    ) -> Result<Result<u64, VersionConflict>, Box<dyn Error>> {
        self.last_seq += 1;
        let request = SessionRequest::Command {
            client: self.client_id,
            seq: self.last_seq,
            command,
        };

        let response = self
            .ask_with_retry(async |store| store.propose(request.clone()).await)
            .await?;
        match response {
            SessionResponse::Applied(version) => Ok(version),
            response => Err(format!("the command was not applied: {response:?}").into()),
        }
    }

    pub async fn get(&mut self, key: &str) -> Result<Option<Versioned>, Box<dyn Error>> {
        self.ask_with_retry(async |store| store.get(key.to_owned()).await)
            .await
    }

    pub async fn list(&mut self, prefix: &str) -> Result<Vec<String>, Box<dyn Error>> {
        self.ask_with_retry(async |store| store.list(prefix.to_owned()).await)
            .await
    }

    /// Sends `request` to each node in turn until one succeeds. A retry is safe even if a failed
    /// attempt took effect.
    async fn ask_with_retry<R>(
        &mut self,
        request: impl AsyncFn(&ActorRef<KvActorMsg>) -> Result<Result<R, ProposeError>, AskError>,
    ) -> Result<R, Box<dyn Error>> {
        for address in self.addresses.iter().cycle().take(MAX_ATTEMPTS) {
            if self.store.is_none() {
                self.store = self.lookup_store(address).await;
            }

            if let Some(store) = &self.store
                && let Ok(Ok(response)) = request(store).await
            {
                return Ok(response);
            }

            self.store = None;
            sleep(RETRY_DELAY).await;
        }

        Err(format!("the request failed after {MAX_ATTEMPTS} attempts").into())
    }

    async fn lookup_store(&self, address: &str) -> Option<ActorRef<KvActorMsg>> {
        let peer = self.node.connect(address).await.ok()?;
        peer.lookup("store").await.ok()
    }
}
