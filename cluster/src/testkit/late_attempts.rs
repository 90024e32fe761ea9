//! [`LateAttempts`]: holds back attempts to durable entities, and sends them after their retries.

use std::cell::Cell;
use std::time::Duration;

use futures::StreamExt;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use greenroom_durable::{EntityRuntime, InterceptedAttempt};

use super::fault::ClusterFault;
use super::late::Held;
use super::nodes::{Host, Nodes};

/// How long a late attempt may take to find its entity and be handled: the default of a call.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// An attempt that is held back.
struct Late {
    /// The node that has made it.
    node: usize,
    /// The ID of that node's cluster.
    cluster_id: u8,
    attempt: InterceptedAttempt,
    held: Held,
}

/// Takes the held attempts out of the nodes, so that they outlast a crash. Each is [`Held`], which
/// bounds the channel.
pub(super) struct LateAttempts {
    sender: UnboundedSender<Late>,
    receiver: Cell<Option<UnboundedReceiver<Late>>>,
}

impl LateAttempts {
    pub(super) fn new() -> Self {
        let (sender, receiver) = unbounded();
        let receiver = Cell::new(Some(receiver));
        Self { sender, receiver }
    }
}

impl Nodes {
    /// Returns the function that decides whether an attempt of `node` is held back.
    pub(super) fn interceptor(
        &self,
        node: usize,
    ) -> impl Fn(InterceptedAttempt) -> bool + Send + Sync + use<> {
        let host = self.host(node);
        let sender = self.late_attempts.sender.clone();
        let name = host.name.clone();
        let late = host.late.clone();
        let trace = self.trace.clone();
        let cluster_id = self.cluster_id.get();

        move |attempt| {
            let Some(held) = late.hold() else {
                return false;
            };

            let event = format!("an attempt to {} is held back", attempt.recipient());
            trace.record(&name, event);
            sender
                .unbounded_send(Late {
                    node,
                    cluster_id,
                    attempt,
                    held,
                })
                .is_ok()
        }
    }

    /// Sends each held attempt when it is due. Never returns.
    pub(super) async fn send_late_attempts(&self) {
        let attempts = self
            .late_attempts
            .receiver
            .take()
            .expect("the nodes are supervised once");

        let send = async |late: Late| {
            let Late {
                node,
                cluster_id,
                attempt,
                mut held,
            } = late;
            held.wait().await;
            let Some((host, runtime)) = self.wait_for(|| self.relay()).await else {
                return;
            };

            // A restored cluster refuses the nodes of the lost one, and so all their attempts.
            if cluster_id != self.cluster_id.get() {
                return;
            }

            let event = format!("a late attempt to {} is sent", attempt.recipient());
            self.trace.record(&self.host(node).name, event);
            let send = attempt.send(&runtime, SEND_TIMEOUT);
            self.world.run_on(&host.name, send).await;
        };

        attempts.for_each_concurrent(None, send).await;
    }

    /// Selects the running node with the fewest faults, which most likely reaches the entity.
    /// Returns `Some(None)` if all nodes run and none has entities any more.
    #[expect(clippy::option_option, reason = "the outer one is for `wait_for`")]
    fn relay(&self) -> Option<Option<(&Host, EntityRuntime)>> {
        let faults = self.active_faults();
        let fault_count = |node| {
            faults
                .iter()
                .filter(|fault| fault.nodes().contains(&node))
                .filter(|fault| !matches!(fault, ClusterFault::LateAttempts(..)))
                .count()
        };

        let relay = self
            .hosts()
            .iter()
            .enumerate()
            .filter_map(|(node, host)| {
                let (cluster, _) = host.application()?;
                Some((node, (host, cluster.started_entity_runtime()?)))
            })
            .min_by_key(|(node, _)| fault_count(*node));
        if let Some((_, relay)) = relay {
            return Some(Some(relay));
        }

        let do_all_run = self.hosts().iter().all(|host| host.application().is_some());
        do_all_run.then_some(None)
    }
}
