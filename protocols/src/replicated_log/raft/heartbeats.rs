//! [`SharedHeartbeats`]: sends the heartbeats of all idle logs on a node together.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::remote::{Node, RemoteMessage};
use greenroom::supervision::RestartType;
use greenroom::{Actor, ActorRef, ActorResult, Context, SpawnError, System};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{GroupId, Message, RaftConfig};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::rpc::ReplicaRpc;
use crate::actor_factory::once;
use crate::compact_encoding::Opaque;
use crate::host::DriverMsg;
use crate::replicated_log::replica::io::{ReplicaHost, ReplicaMsg};
use crate::replicated_log::replica::shared_raft::{ReplicaCore, Step};

pub(super) const PUBLISHED_NAME: &str = "greenroom/heartbeats";

/// The maximum number of heartbeats in one message. With the longest node names, they still fit in
/// the 16 KiB that the control connection accepts.
const MAX_BATCH_LEN: usize = 24;

/// Sends the heartbeats of all idle logs on a node in one message for each peer. Cheap to clone.
///
/// Start one on each node, and pass it to [`share_heartbeats`] for each log. A `Cluster` does this
/// for all of its logs. The idea is that of CockroachDB's coalesced heartbeats.
///
/// A log is idle once it has had no command for two heartbeat intervals and all replicas have all
/// entries. Its leader then sends five heartbeats per [`election_timeout_min`], but no more than
/// before. The election timeouts do not change, so failover takes no longer.
///
/// ```
/// use greenroom::System;
/// use greenroom::remote::Node;
/// use greenroom::replicated_log::{KeyValue, RaftConfig, ReplicatedLog};
/// use greenroom::unstable::replicated_log::{ReplicatedLogExt, SharedHeartbeats};
///
/// # async fn demo(system: System, node: Node) -> Result<(), greenroom::SpawnError> {
/// let heartbeats = SharedHeartbeats::start(&system, &node, &RaftConfig::default()).await?;
/// let stock = ReplicatedLog::<KeyValue>::builder(&node, "stock").share_heartbeats(&heartbeats);
/// let prices = ReplicatedLog::<KeyValue>::builder(&node, "prices").share_heartbeats(&heartbeats);
/// # Ok(()) }
/// ```
///
/// [`share_heartbeats`]: crate::replicated_log::ReplicatedLogBuilder::share_heartbeats
/// [`election_timeout_min`]: RaftConfig::election_timeout_min
#[derive(Clone)]
pub struct SharedHeartbeats {
    actor: ActorRef<HeartbeatMsg>,
    replicas: Replicas,
    interval: Duration,
}

type Replicas = Arc<Mutex<BTreeMap<GroupId, Replica>>>;

struct Replica {
    core: Weak<ReplicaCore>,
    actor: ActorRef<DriverMsg<ReplicaHost>>,
}

/// Heartbeats or responses of several logs, from one node to another.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Batch(Opaque<Vec<Message<Bytes>>>);

impl RemoteMessage for Batch {
    const NAME: &'static str = "greenroom/heartbeats@1";
    const IS_LOSS_TOLERANT: bool = true;
}

enum HeartbeatMsg {
    Received(Batch),
    /// A leader has become idle.
    StartTimer,
    Tick,
}

/// Returns the interval between the heartbeats of an idle log with `config`.
fn idle_interval(config: &RaftConfig) -> Duration {
    let values = config.values();
    values
        .heartbeat_interval
        .max(values.election_timeout_min / 5)
}

impl SharedHeartbeats {
    /// Starts the actor that exchanges heartbeats for the logs on `node`, at the rate that `config`
    /// needs. It runs until `system` shuts down.
    ///
    /// # Errors
    ///
    /// Returns [`SpawnError`] if the node already has one, or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the actor may still have started.
    pub async fn start(
        system: &System,
        node: &Node,
        config: &RaftConfig,
    ) -> Result<Self, SpawnError> {
        Self::start_boxed(system, node, config).await
    }

    fn start_boxed<'a>(
        system: &'a System,
        node: &'a Node,
        config: &'a RaftConfig,
    ) -> BoxFuture<'a, Result<Self, SpawnError>> {
        Box::pin(async move {
            let replicas = Replicas::default();
            let interval = idle_interval(config);
            let factory = once(HeartbeatActor {
                node: node.clone(),
                replicas: Arc::clone(&replicas),
                interval,
                is_timer_set: false,
            });

            let name = format!("heartbeats-{}", node.name());
            let actor = system
                .spawn(name, factory)
                .restart(RestartType::Temporary)
                .essential()
                .await?;
            Ok(Self {
                actor,
                replicas,
                interval,
            })
        })
    }

    /// Returns whether the heartbeats are frequent enough for a log with `config`. A shorter
    /// interval than the log's own would skip some of them. The lease must outlast the longest
    /// gap, which follows the last heartbeat that the log sends itself.
    pub(crate) fn suits(&self, config: &RaftConfig) -> bool {
        let own_interval = config.values().heartbeat_interval;
        let longest_gap = own_interval.saturating_add(self.interval);
        (own_interval..=idle_interval(config)).contains(&self.interval)
            && longest_gap < config.lease_duration()
    }

    pub(crate) fn register(
        &self,
        group: GroupId,
        core: &Arc<ReplicaCore>,
        actor: ActorRef<DriverMsg<ReplicaHost>>,
    ) {
        let mut replicas = self.replicas.lock();
        let core = Arc::downgrade(core);
        replicas.retain(|_, replica| replica.core.strong_count() > 0);
        replicas.insert(group, Replica { core, actor });
    }

    /// Takes over the timers of `core`, if it has become idle.
    pub(crate) fn adopt_if_idle(&self, core: &ReplicaCore) {
        if !core.begin_idle() {
            return;
        }

        // A stopping actor has released its replicas, but may still accept messages.
        let is_stopping = self.replicas.lock().is_empty();
        if is_stopping || self.actor.try_tell(HeartbeatMsg::StartTimer).is_err() {
            core.end_idle();
        }
    }
}

impl fmt::Debug for SharedHeartbeats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedHeartbeats")
            .field("interval", &self.interval)
            .finish_non_exhaustive()
    }
}

impl Replica {
    /// Makes the replica's actor run its own timers, and execute its outputs.
    fn wake(&self, core: &ReplicaCore) {
        core.end_idle();
        // If the mailbox is full, the actor is about to do both anyway.
        let _ = self.actor.try_tell(DriverMsg::Timeout);
    }
}

/// The messages of one step, by the node that they are for.
#[derive(Default)]
struct Batches(BTreeMap<NodeName, (ActorRef<Batch>, Vec<Message<Bytes>>)>);

impl Batches {
    fn push(&mut self, to: &ActorRef<Batch>, message: Message<Bytes>) {
        let batch = self.0.entry(message.to.node.clone());
        let (_, messages) = batch.or_insert_with(|| (to.clone(), Vec::new()));
        messages.push(message);
    }

    fn send(self) {
        for (to, mut messages) in self.0.into_values() {
            while !messages.is_empty() {
                let batch = messages.split_off(messages.len().saturating_sub(MAX_BATCH_LEN));
                // Raft tolerates message loss.
                let _ = to.try_tell(Batch(Opaque(batch)));
            }
        }
    }
}

struct HeartbeatActor {
    node: Node,
    replicas: Replicas,
    interval: Duration,
    is_timer_set: bool,
}

impl HeartbeatActor {
    /// Sends a heartbeat round for each idle leader. Returns whether there is one.
    fn tick(&self, batches: &mut Batches) -> bool {
        let mut has_idle = false;
        for replica in self.replicas.lock().values() {
            if let Some(core) = replica.core.upgrade().filter(|core| core.is_idle()) {
                match core.tick(&mut |to, message| batches.push(to, message)) {
                    Step::Done => has_idle = true,
                    Step::Wake => replica.wake(&core),
                }
            }
        }

        has_idle
    }

    fn receive(&self, messages: Vec<Message<Bytes>>, batches: &mut Batches) {
        let replicas = self.replicas.lock();
        for message in messages {
            let Some(replica) = replicas.get(&message.group) else {
                continue;
            };
            let Some(core) = replica.core.upgrade() else {
                continue;
            };

            let mut send = |to: &_, message| batches.push(to, message);
            match core.receive(Box::new(message), &mut send) {
                Ok(Step::Done) => {}
                Ok(Step::Wake) => replica.wake(&core),
                Err(message) => {
                    let rpc = ReplicaMsg::Rpc(ReplicaRpc::Raft(Opaque(message)));
                    let _ = replica.actor.try_tell(DriverMsg::Host(rpc));
                }
            }
        }
    }
}

impl Actor for HeartbeatActor {
    type Msg = HeartbeatMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let inbox = ctx.adapt(HeartbeatMsg::Received)?;
        self.node.publish_control(PUBLISHED_NAME, &inbox);
        Ok(())
    }

    async fn handle(&mut self, message: HeartbeatMsg, ctx: &mut Context<Self>) -> ActorResult {
        let mut batches = Batches::default();
        let needs_timer = match message {
            HeartbeatMsg::Received(Batch(Opaque(messages))) => {
                self.receive(messages, &mut batches);
                false
            }
            HeartbeatMsg::StartTimer => !self.is_timer_set,
            HeartbeatMsg::Tick => {
                self.is_timer_set = false;
                self.tick(&mut batches)
            }
        };

        batches.send();

        // Set after the round, so that each log's own heartbeat timer is due at the next one.
        if needs_timer {
            ctx.set_timer("tick", self.interval, HeartbeatMsg::Tick)?;
            self.is_timer_set = true;
        }

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

/// Logs can outlive this actor during a shutdown, and then send their own heartbeats.
impl Drop for HeartbeatActor {
    fn drop(&mut self) {
        for replica in std::mem::take(&mut *self.replicas.lock()).into_values() {
            if let Some(core) = replica.core.upgrade() {
                replica.wake(&core);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use greenroom::codec;
    use greenroom_protocols_core::raft::{Body, Heartbeat, ImmediateMessage, ReplicaId};

    use super::*;

    #[test]
    fn largest_batch_fits_in_a_control_message() {
        let names = (1..1_000).map_while(|len| "a".repeat(len).parse::<NodeName>().ok());
        let replica = ReplicaId {
            node: names.last().unwrap(),
            journal_id: u64::MAX,
        };

        let heartbeat = Heartbeat {
            round: u64::MAX,
            leader_commit: u64::MAX,
            match_index: u64::MAX,
            match_term: Some(std::num::NonZeroU64::MAX),
            revoked_transfer: u64::MAX,
            is_damaged: false,
        };

        let message = Message {
            group: GroupId(u64::MAX),
            from: replica.clone(),
            to: replica,
            term: u64::MAX,
            body: Body::Immediate(ImmediateMessage::Heartbeat(heartbeat)),
        };

        let batch = Batch(Opaque(vec![message; MAX_BATCH_LEN]));
        let size = codec::encode_unverified(1, &batch).unwrap().len();
        assert!(size < 15 << 10, "{size} bytes");
    }
}
