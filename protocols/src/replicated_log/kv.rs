//! [`KeyValue`]: values by their keys.

use std::collections::BTreeMap;

use greenroom::prelude::*;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::error::ProposeError;
use super::handle::ReplicatedLog;
use super::sessions::{SessionRequest, SessionResponse, Sessions};
use super::state_machine::StateMachine;

/// Values by their keys, as an [`StateMachine`]: what many services need of a log.
///
/// ```no_run
/// # use greenroom_protocols::replicated_log::{KvCommand, KeyValue, ReplicatedLog, ProposeError, Sessions};
/// # async fn demo(log: ReplicatedLog<Sessions<KeyValue>>) -> Result<(), ProposeError> {
/// let mut session = log.session().await?;
/// session.propose(KvCommand::Put("price/apple".to_owned(), b"3".to_vec())).await?;
/// let price = log.read(|it| it.state_machine().get("price/apple").cloned()).await?;
/// assert_eq!(price.unwrap().value, b"3");
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    entries: BTreeMap<String, Versioned>,
    revision: u64,
}

/// A value, and which one it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned {
    /// The value.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// Rises with each change of any key: no two values have the same.
    pub version: u64,
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvCommand {
    /// The key has this value from now on.
    Put(String, #[serde(with = "serde_bytes")] Vec<u8>),
    /// The key has no value from now on.
    Delete(String),
    /// The key has this value from now on, or none, if its value is of this version still; 0 if it
    /// has to have none.
    CompareAndSwap(String, u64, #[serde(with = "serde_bytes")] Option<Vec<u8>>),
}

/// The key has a value of another version, or 0, if it has none: nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("the value has version {0}, and another one was expected")]
pub struct VersionConflict(pub u64);

impl KeyValue {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Versioned> {
        self.entries.get(key)
    }

    /// All keys that begin like this, in their order.
    pub fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Versioned)> {
        let entries = self.entries.range(prefix.to_owned()..);
        let entries = entries.map(|(key, value)| (key.as_str(), value));
        entries.take_while(move |(key, _)| key.starts_with(prefix))
    }
}

impl StateMachine for KeyValue {
    type Command = KvCommand;
    type Response = Result<u64, VersionConflict>;

    fn apply(&mut self, command: KvCommand) -> Self::Response {
        let (key, value) = match command {
            KvCommand::Put(key, value) => (key, Some(value)),
            KvCommand::Delete(key) => (key, None),
            KvCommand::CompareAndSwap(key, expected, value) => {
                let current = self.entries.get(&key).map_or(0, |entry| entry.version);
                if current != expected {
                    return Err(VersionConflict(current));
                }
                (key, value)
            }
        };
        self.revision += 1;
        let version = self.revision;
        match value {
            Some(value) => drop(self.entries.insert(key, Versioned { value, version })),
            None => drop(self.entries.remove(&key)),
        }
        Ok(version)
    }
}

/// Keys and values that a [`Log`] keeps, as an actor, which clients on any node reach by an
/// ordinary reference.
///
/// Its answers are linearizable, whichever replica's store is asked: who has changed something, or
/// was told that somebody has, sees that from then on. A client whose changes are to be made once
/// each [begins](SessionRequest::Begin) with a number of its own, and sends a change again, under the
/// same number, to any of the stores until one answers; and only then the next one.
///
/// ```
/// # use greenroom::System;
/// # use greenroom::remote::Node;
/// use greenroom_protocols::replicated_log::{KvCommand, SessionResponse, KeyValue, ReplicatedLog, SessionRequest, Sessions};
/// use greenroom_protocols::replicated_log::{KvActor, KvActorCalls as _};
///
/// # async fn publish(
/// #     system: System, node: Node, log: ReplicatedLog<Sessions<KeyValue>>
/// # ) -> Result<(), Box<dyn std::error::Error>> {
/// let store = system.spawn("prices", move || KvActor::new(log.clone())).await?;
/// node.publish("prices", &store);
///
/// // On any node, with what `lookup("prices")` has found:
/// let SessionResponse::Registered(client) = store.propose(SessionRequest::RegisterClient).await?? else { return Ok(()) };
/// let (number, command) = (1, KvCommand::Put("apple".to_owned(), vec![3]));
/// store.propose(SessionRequest::Command { client, seq: number, command }).await??;
/// assert_eq!(store.get("apple".to_owned()).await??.unwrap().value, [3]);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct KvActor(ReplicatedLog<Sessions<KeyValue>>);

impl KvActor {
    /// The store of this replica.
    #[must_use]
    pub const fn new(log: ReplicatedLog<Sessions<KeyValue>>) -> Self {
        Self(log)
    }
}

#[actor(pub, remote = "greenroom/store@1")]
impl KvActor {
    /// Changes something, once for each number of a client.
    #[message]
    fn propose(
        &mut self,
        request: SessionRequest<KvCommand>,
        reply: Reply<Result<SessionResponse<Result<u64, VersionConflict>>, ProposeError>>,
        ctx: &mut Context<Self>,
    ) {
        let log = self.0.clone();
        spawn_reply(ctx, async move { reply.send(log.propose(&request).await) });
    }

    /// What is there under a key.
    #[message]
    fn get(
        &mut self,
        key: String,
        reply: Reply<Result<Option<Versioned>, ProposeError>>,
        ctx: &mut Context<Self>,
    ) {
        let log = self.0.clone();
        let get = move |sessions: &Sessions<KeyValue>| sessions.state_machine().get(&key).cloned();
        spawn_reply(ctx, async move { reply.send(log.read(get).await) });
    }

    /// All keys that begin so.
    #[message]
    fn list(
        &mut self,
        prefix: String,
        reply: Reply<Result<Vec<String>, ProposeError>>,
        ctx: &mut Context<Self>,
    ) {
        let log = self.0.clone();
        let list = move |sessions: &Sessions<KeyValue>| {
            let keys = sessions.state_machine().with_prefix(&prefix);
            keys.map(|(key, _)| key.to_owned()).collect()
        };
        spawn_reply(ctx, async move { reply.send(log.read(list).await) });
    }
}

/// Answers beside the next requests, so that many changes go into the log together.
fn spawn_reply(ctx: &mut Context<KvActor>, task: impl Future<Output = ()> + Send + 'static) {
    // With too many under way its client learns that nothing was done: the reply is dropped.
    let _ = ctx.spawn_task(task);
}
