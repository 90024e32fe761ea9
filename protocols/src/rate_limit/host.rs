//! [`RateLimitHost`]: connects the rate limit state machine to the local limiter and to its peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use greenroom::prelude::*;
use greenroom::remote::RemoteMessage;
use greenroom_machine::NodeName;
use greenroom_protocols_core::rate_limit::{
    Input, LEASE_DURATION, Message, Output, RENEW_INTERVAL, RateLimitNode, Usage,
};
use greenroom_resilience::logging;
use greenroom_resilience::rate_limit::LeasedRateLimiter;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::compact_encoding::Opaque;
use crate::host::{Driver, DriverMsg, Host};
use crate::membership::{MemberChange, Membership, PeerGroup};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Packet(Opaque<Message>);

impl RemoteMessage for Packet {
    const NAME: &'static str = "greenroom/rate-limit@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// The permits of all calls on this node, as of the last renewal.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) admitted: AtomicU64,
    pub(super) rejected: AtomicU64,
}

/// Returns the name of the cluster's leader, if this node can confirm that it is current.
pub type ConfirmLeader = Arc<dyn Fn() -> BoxFuture<'static, Option<NodeName>> + Send + Sync>;

/// The timer message that starts a renewal.
pub(super) struct Renew;

#[derive(Clone)]
pub(super) struct RateLimitHost {
    name: String,
    peers: PeerGroup<Packet>,
    local: LeasedRateLimiter,
    totals: Arc<Totals>,
    confirm_leader: ConfirmLeader,
    needs_leader: Arc<Notify>,
    /// The coordinator and the node count that were last logged.
    logged: Option<(NodeName, u32)>,
}

impl RateLimitHost {
    pub(super) fn new(
        membership: &Membership,
        name: &str,
        local: &LeasedRateLimiter,
        totals: &Arc<Totals>,
        confirm_leader: ConfirmLeader,
    ) -> Self {
        Self {
            name: name.to_owned(),
            peers: PeerGroup::new(membership, format!("greenroom/rate-limit/{name}")),
            local: local.clone(),
            totals: Arc::clone(totals),
            confirm_leader,
            needs_leader: Arc::default(),
            logged: None,
        }
    }

    /// Reports the leader only while the machine needs it, because that takes a read of a log.
    fn report_leader(&self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let confirm_leader = Arc::clone(&self.confirm_leader);
        let needs_leader = Arc::clone(&self.needs_leader);
        let driver = ctx.myself();
        ctx.spawn_task(async move {
            loop {
                needs_leader.notified().await;
                if let Some(leader) = confirm_leader().await {
                    // The next round makes up for a lost report.
                    _ = driver.try_tell(DriverMsg::Input(Input::Leader(leader)));
                }
                sleep(LEASE_DURATION / 2).await;
            }
        })?;

        Ok(())
    }

    fn log_changes(&mut self, machine: &RateLimitNode) {
        let coordinator = machine.coordinator();
        let nodes = machine.node_count();
        let current = Some((coordinator.clone(), nodes));
        if self.logged != current {
            self.logged = current;
            logging::info!(
                limiter = self.name, %coordinator, nodes,
                "global rate limit has a new coordinator or number of nodes"
            );
        }
    }
}

impl Host for RateLimitHost {
    type Machine = RateLimitNode;
    type Message = Renew;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let inbox =
            ctx.adapt(|Packet(Opaque(message))| DriverMsg::Input(Input::Received(message)))?;
        self.peers.publish(&inbox);
        ctx.set_interval("renew", RENEW_INTERVAL, || DriverMsg::Host(Renew))?;
        self.report_leader(ctx)?;

        self.peers.follow_members(ctx, |change| match change {
            MemberChange::Members(names) => {
                Some(DriverMsg::Input(Input::Members(Vec::from_iter(names))))
            }
            MemberChange::Left(_) => None,
            MemberChange::LocalLeft => Some(DriverMsg::Input(Input::Leave)),
        })
    }

    async fn handle_message(
        &mut self,
        _: Renew,
        machine: &RateLimitNode,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<Input>, Failure> {
        self.log_changes(machine);
        if machine.needs_leader() {
            self.needs_leader.notify_one();
        }

        let usage = self.local.take_usage(machine.batch_size());
        let Totals { admitted, rejected } = &*self.totals;
        admitted.fetch_add(usage.admitted, Ordering::Relaxed);
        rejected.fetch_add(usage.rejected, Ordering::Relaxed);

        Ok(Some(Input::Renew(Usage {
            demand: usage.admitted.saturating_add(usage.rejected),
            withdrawn: usage.withdrawn,
            available: usage.available,
        })))
    }

    async fn handle_output(
        &mut self,
        output: Output,
        _: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            Output::Send(to, message) => self.peers.send(&to, Packet(Opaque(message))),
            Output::Supply(permits) => self.local.supply(permits, LEASE_DURATION),
        }
        Ok(())
    }
}
