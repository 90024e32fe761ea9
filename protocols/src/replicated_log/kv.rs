//! [`KeyValue`]: a replicated key-value store, and [`KvActor`], which serves it to remote clients.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use greenroom::codec::CodecError;
use greenroom::prelude::*;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::error::ProposeError;
use super::handle::ReplicatedLog;
use super::sessions::{SessionRequest, SessionResponse, Sessions};
use super::snapshot::format::{SnapshotReader, SnapshotWriter};
use super::state_machine::StateMachine;

/// A [`StateMachine`] that implements a versioned key-value store with compare-and-swap.
///
/// ```no_run
/// # use greenroom::replicated_log::{KeyValue, KvCommand, ProposeError};
/// # use greenroom::replicated_log::{ReplicatedLog, Sessions};
/// # async fn demo(log: ReplicatedLog<Sessions<KeyValue>>) -> Result<(), ProposeError> {
/// let mut session = log.session().await?;
/// session.propose(KvCommand::Put("price/apple".to_owned(), b"3".to_vec())).await?;
/// let price = log.read(|state| state.state_machine().get("price/apple").cloned()).await?;
/// assert_eq!(price.unwrap().value, b"3");
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    /// Keys and values are shared with the copy from which a snapshot is written.
    entries: BTreeMap<Arc<str>, Arc<Versioned>>,
    revision: u64,
}

/// A value in the replicated key-value store, with the version used for compare-and-swap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned {
    /// The bytes stored under the key.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// The revision of the store at which the value was written. It increases with every change to
    /// any key, so no two values have the same version.
    pub version: u64,
}

/// A write to one key of a [`KeyValue`] store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KvCommand {
    /// Sets the value of a key.
    Put(String, #[serde(with = "serde_bytes")] Vec<u8>),
    /// Deletes a key.
    Delete(String),
    /// Sets the value of a key, or deletes it for `None`, if its current version equals the given
    /// one. Version 0 requires the key to be absent.
    CompareAndSwap(String, u64, #[serde(with = "serde_bytes")] Option<Vec<u8>>),
}

/// The error of a compare-and-swap whose expected version did not match. Contains the current
/// version, or 0 if the key is absent. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("compare-and-swap failed: the key's current version is {0}, not the expected one")]
#[non_exhaustive]
pub struct VersionConflict(pub u64);

impl KeyValue {
    /// Returns the value and version of `key`.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Versioned> {
        self.entries.get(key).map(Arc::as_ref)
    }

    /// Returns the entries whose keys start with `prefix`, in key order.
    pub fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Versioned)> {
        self.entries
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
            .map(|(key, value)| (&**key, &**value))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }
}

impl StateMachine for KeyValue {
    type Command = KvCommand;
    type Response = Result<u64, VersionConflict>;

    fn raise_tokens(&mut self, floor: u64) {
        self.revision = self.revision.max(floor);
    }

    fn fork(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        writer.write(Self::STATE_VERSION, &(self.revision, self.entries.len()))?;
        for (key, value) in &self.entries {
            writer.write(Self::STATE_VERSION, &(Arc::clone(key), Arc::clone(value)))?;
        }
        Ok(())
    }

    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        let (revision, count): (_, usize) =
            reader.read(Self::STATE_VERSION, |other| other.unsupported())?;
        let entries = (0..count)
            .map(|_| reader.read(Self::STATE_VERSION, |other| other.unsupported()))
            .collect::<Result<_, _>>()?;
        Ok(Self { entries, revision })
    }

    fn apply(&mut self, command: KvCommand) -> Self::Response {
        let (key, value) = match command {
            KvCommand::Put(key, value) => (key, Some(value)),
            KvCommand::Delete(key) => (key, None),
            KvCommand::CompareAndSwap(key, expected, value) => {
                let current = self.get(&key).map_or(0, |entry| entry.version);
                if current != expected {
                    return Err(VersionConflict(current));
                }
                (key, value)
            }
        };

        self.revision += 1;
        let version = self.revision;
        match value {
            Some(value) => {
                self.entries
                    .insert(key.into(), Arc::new(Versioned { value, version }));
            }
            None => {
                self.entries.remove(key.as_str());
            }
        }

        Ok(version)
    }
}

/// An actor that serves a replicated [`KeyValue`] store to clients on any node, through an ordinary
/// actor reference.
///
/// All operations are linearizable, whichever replica's actor handles them: a read sees every write
/// that completed before it. For exactly-once writes, a client first
/// [opens a session](SessionRequest::Open) to get a client ID. It then retries each command with
/// the same sequence number, on any replica, until it gets a response. Only then does it send the
/// next command. When it is done, it [closes](SessionRequest::Close) the session.
///
/// ```
/// # use greenroom::System;
/// # use greenroom::remote::Node;
/// use greenroom::replicated_log::{KeyValue, KvActor, KvActorCalls as _, KvCommand};
/// use greenroom::replicated_log::{ReplicatedLog, SessionRequest, SessionResponse};
/// use greenroom::replicated_log::Sessions;
///
/// # async fn publish(
/// #     system: System, node: Node, log: ReplicatedLog<Sessions<KeyValue>>
/// # ) -> Result<(), Box<dyn std::error::Error>> {
/// let store = system.spawn("prices", move || KvActor::new(log.clone())).await?;
/// node.publish("prices", &store);
///
/// // On any node, with the reference that `lookup("prices")` returns:
/// let response = store.propose(SessionRequest::Open).await??;
/// let SessionResponse::Opened(client) = response else { return Ok(()) };
/// let command = KvCommand::Put("apple".to_owned(), vec![3]);
/// store.propose(SessionRequest::Command { client, seq: 1, command }).await??;
/// assert_eq!(store.get("apple".to_owned()).await??.unwrap().value, [3]);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct KvActor(ReplicatedLog<Sessions<KeyValue>>);

impl KvActor {
    /// Creates an actor that serves the local replica of `log`.
    #[must_use]
    pub const fn new(log: ReplicatedLog<Sessions<KeyValue>>) -> Self {
        Self(log)
    }
}

#[actor(pub, remote = "greenroom/kv@1")]
impl KvActor {
    /// Proposes `request`. A command is applied at most once per client ID and sequence number.
    #[message]
    fn propose(
        &mut self,
        request: SessionRequest<KvCommand>,
        reply: Reply<Result<SessionResponse<Result<u64, VersionConflict>>, ProposeError>>,
        ctx: &mut Context<Self>,
    ) {
        let log = self.0.clone();
        spawn_reply(ctx, async move {
            let response = match request {
                SessionRequest::Open => log.open_session().await.map(SessionResponse::Opened),
                request => log.propose(&request).await,
            };
            reply.send(response);
        });
    }

    /// Returns the value and version of `key`, if it exists.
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

    /// Returns the keys that start with `prefix`, in order.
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

/// Spawns `task`, which answers one key-value request, in the background. The actor can then accept
/// more requests, so the replicated log can batch their commands.
fn spawn_reply(ctx: &mut Context<KvActor>, task: impl Future<Output = ()> + Send + 'static) {
    // If too many tasks are running, this drops the reply, so the client gets an error and the
    // request has no effect.
    let _ = ctx.spawn_task(task);
}
