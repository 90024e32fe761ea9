//! [`ReplicatorHost`]: the network, disk and client I/O of a replicator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use greenroom::remote::RemoteMessage;
use greenroom::{ActorRef, ActorResult, Context, Failure, Reply};
use greenroom_machine::NodeName;
use greenroom_protocols_core::crdt::replicator::{
    CrdtConsistency, Input, Output, Replicator, ReplicatorError,
};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::any_value::{AnyKey, AnyOp, AnyValue};
use super::voter_source::VoterSource;
use crate::compact_encoding;
use crate::host::{Driver, DriverMsg, Host};
use crate::journal::{Journal, JournalExt, WriteBatch};
use crate::membership::{MemberChange, Membership, PeerGroup};

/// The keyspace of the journal that holds the records.
pub(super) const KEYSPACE: u8 = 0;

/// The name of the sender and its message, in postcard, which spends no bytes on field names.
#[derive(Serialize, Deserialize)]
pub(super) struct Packet(#[serde(with = "serde_bytes")] Vec<u8>);

impl RemoteMessage for Packet {
    const NAME: &'static str = "greenroom/replicator@1";
    const IS_LOSS_TOLERANT: bool = true;
}

pub(super) type DriverRef = ActorRef<DriverMsg<ReplicatorHost>>;

pub(super) enum Command {
    /// A write if it has a key and an operation, or else a read.
    Request(
        Option<(AnyKey, AnyOp)>,
        CrdtConsistency,
        Reply<Result<(), ReplicatorError>>,
    ),
    Subscribe(AnyKey, mpsc::Sender<()>),
    Packet(Packet),
    Written {
        index: u64,
        result: Result<(), Failure>,
    },
}

/// The counters of a host, which its handle reads.
#[derive(Default)]
pub(super) struct Traffic {
    pub(super) sent_bytes: AtomicU64,
    pub(super) written_bytes: AtomicU64,
    pub(super) malformed_packets: AtomicU64,
}

pub(super) struct ReplicatorHost {
    name: String,
    node: NodeName,
    peers: PeerGroup<Packet>,
    voters: Arc<dyn VoterSource>,
    journal: Option<Journal>,
    traffic: Arc<Traffic>,
    last_request: u64,
    replies: BTreeMap<u64, Reply<Result<(), ReplicatorError>>>,
    subscribers: BTreeMap<AnyKey, Vec<mpsc::Sender<()>>>,
    /// The number of subscriptions that can be added before the dropped ones are removed.
    subscriptions_until_sweep: usize,
    /// Keyed by the error, because a peer repeats a refused message several times a second.
    warnings: WarningLimiter<String>,
}

impl ReplicatorHost {
    pub(super) fn new(
        membership: &Membership,
        name: &str,
        voters: Arc<dyn VoterSource>,
        journal: Option<Journal>,
        traffic: Arc<Traffic>,
    ) -> Self {
        Self {
            name: name.to_owned(),
            node: crate::membership::local_member_id(&membership.node).name,
            peers: PeerGroup::new(membership, format!("greenroom/replicator/{name}")),
            voters,
            journal,
            traffic,
            last_request: 0,
            replies: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            subscriptions_until_sweep: 0,
            warnings: WarningLimiter::default(),
        }
    }

    fn subscribe(&mut self, key: AnyKey, subscriber: mpsc::Sender<()>) {
        // Sweeping after as many new subscriptions as there are live ones keeps the average cost
        // constant.
        if self.subscriptions_until_sweep == 0 {
            self.subscribers.retain(|_, subscribers| {
                subscribers.retain(|subscriber| !subscriber.is_closed());
                !subscribers.is_empty()
            });
            self.subscriptions_until_sweep = self.subscribers.values().map(Vec::len).sum();
        }

        self.subscriptions_until_sweep = self.subscriptions_until_sweep.saturating_sub(1);
        self.subscribers.entry(key).or_default().push(subscriber);
    }

    fn log_error(&mut self, error: &str) {
        if let Some(suppressed) = self.warnings.admit_key(error.to_owned()) {
            logging::error!(
                replicator = self.name,
                error,
                suppressed,
                "replication failed"
            );
        }
    }

    fn journal(&self) -> Journal {
        self.journal
            .clone()
            .expect("only a durable replicator writes, and it has a journal")
    }
}

impl Host for ReplicatorHost {
    type Machine = Replicator<AnyKey, AnyValue>;
    type Message = Command;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let inbox = ctx.adapt(|packet| DriverMsg::Host(Command::Packet(packet)))?;
        self.peers.publish(&inbox);

        let voters = Arc::clone(&self.voters);
        self.peers.follow_members(ctx, move |change| match change {
            MemberChange::Members(names) => Some(DriverMsg::Input(Input::Members(names))),
            MemberChange::Left(node) if !voters.expects_back(&node) => {
                Some(DriverMsg::Input(Input::Remove(node)))
            }
            MemberChange::Left(_) | MemberChange::LocalLeft => None,
        })
    }

    async fn handle_message(
        &mut self,
        command: Command,
        _: &Self::Machine,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<Input<AnyKey, AnyOp>>, Failure> {
        Ok(match command {
            Command::Request(update, consistency, reply) => {
                self.last_request += 1;
                let id = self.last_request;
                self.replies.insert(id, reply);

                Some(match update {
                    None => Input::Read { id, consistency },
                    Some((key, op)) => Input::Update {
                        id,
                        key,
                        op,
                        consistency,
                    },
                })
            }
            Command::Subscribe(key, subscriber) => {
                self.subscribe(key, subscriber);
                None
            }
            Command::Packet(Packet(bytes)) => match compact_encoding::from_bytes(&bytes) {
                Ok((from, message)) => Some(Input::Message(from, message)),
                Err(error) => {
                    self.traffic
                        .malformed_packets
                        .fetch_add(1, Ordering::Relaxed);
                    self.log_error(&format!("dropped a malformed packet: {error}"));
                    None
                }
            },
            Command::Written { index, result } => {
                result?;
                Some(Input::Persisted(index))
            }
        })
    }

    async fn handle_output(
        &mut self,
        output: Output<AnyKey>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            Output::Send(to, message) => {
                let bytes = postcard::to_vec(&(&self.node, message))?;
                self.traffic
                    .sent_bytes
                    .fetch_add(bytes.len() as u64, Ordering::Relaxed);
                self.peers.send(&to, Packet(bytes));
            }
            Output::Persist(index, bytes) => {
                self.traffic
                    .written_bytes
                    .fetch_add(bytes.len() as u64, Ordering::Relaxed);

                let mut batch = WriteBatch::default();
                batch.put(KEYSPACE, index, bytes);

                let write = self.journal().submit(batch).await?;
                ctx.pipe_until_stop(write, move |result| {
                    let result = result.and_then(|written| Ok(written?));
                    DriverMsg::Host(Command::Written { index, result })
                })?;
            }
            Output::Discard(index) => {
                let mut batch = WriteBatch::default();
                batch.delete_range(KEYSPACE, ..index);
                // If this write fails, so does the next one.
                drop(self.journal().submit(batch).await?);
            }
            Output::Done(id, result) => {
                if let Some(reply) = self.replies.remove(&id) {
                    reply.send(result);
                }
            }
            Output::Changed(key) => {
                for subscriber in self.subscribers.get(&key).into_iter().flatten() {
                    // A full channel already holds a notification.
                    let _ = subscriber.try_send(());
                }
            }
            Output::Error(error) => self.log_error(&error),
        }

        Ok(())
    }
}
