//! [`Peers`]: the other replicas, as this one reaches them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::{Failure, TrySendError};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::GroupId;
use tokio::time::sleep;

use super::rpc::{BootstrapState, LeaseParams, ReplicaRpc};
use super::transport::PeerChannels;

/// Finds the replica of a node, if it can be reached.
pub(super) type Resolver =
    Arc<dyn Fn(NodeName) -> BoxFuture<'static, Result<PeerChannels, Failure>> + Send + Sync>;

/// What became of the search for a replica.
pub(super) enum Resolution {
    Resolved(PeerChannels),
    Unreachable,
    /// It keeps another log, which has the same name.
    GroupMismatch,
    /// It waits for other times: while this one has a lease, it may vote for somebody else.
    LeaseParamsMismatch(LeaseParams),
}

/// Before who was not found is looked for again.
const RESOLVE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The other replicas, as this one reaches them.
pub(super) struct Peers {
    resolver: Resolver,
    group: GroupId,
    pub(super) lease_params: LeaseParams,
    /// Who keeps another log of this name.
    pub(super) group_mismatches: BTreeSet<NodeName>,
    /// Who waits for other times.
    lease_mismatches: BTreeSet<NodeName>,
    /// None, while somebody looks for it.
    channels: BTreeMap<NodeName, Option<PeerChannels>>,
    /// Who is to be looked for.
    unresolved: Vec<NodeName>,
}

impl Peers {
    pub(super) const fn new(resolver: Resolver, group: GroupId, lease_params: LeaseParams) -> Self {
        Self {
            resolver,
            group,
            lease_params,
            group_mismatches: BTreeSet::new(),
            lease_mismatches: BTreeSet::new(),
            channels: BTreeMap::new(),
            unresolved: Vec::new(),
        }
    }

    /// Sends something, if there is a way and room. What can't be sent comes back, if it is there
    /// still.
    pub(super) fn send(
        &mut self,
        to: &NodeName,
        rpc: ReplicaRpc,
    ) -> Result<(), Option<ReplicaRpc>> {
        let rpc = match self.channels.get(to) {
            Some(Some(channels)) => {
                let peer = match rpc.is_control() {
                    true => &channels.control,
                    false => &channels.data,
                };
                match peer.try_tell(rpc) {
                    Err(TrySendError::Stopped(rpc)) => rpc,
                    result => return result.map_err(TrySendError::into_message),
                }
            }
            Some(None) => return Err(Some(rpc)),
            None => rpc,
        };
        self.schedule_resolve(to);
        Err(Some(rpc))
    }

    /// Somebody is to be looked for, if nobody looks for it, and no way leads there any more.
    pub(super) fn ensure_resolved(&mut self, name: &NodeName) {
        let is_closed =
            |channels: &PeerChannels| channels.data.is_stopped() || channels.control.is_stopped();
        let cached = self.channels.get(name);
        if cached.is_none_or(|channels| channels.as_ref().is_some_and(is_closed)) {
            self.schedule_resolve(name);
        }
    }

    fn schedule_resolve(&mut self, name: &NodeName) {
        self.channels.insert(name.clone(), None);
        self.unresolved.push(name.clone());
    }

    /// The way to a replica, if it is known.
    pub(super) fn get(&self, name: &NodeName) -> Option<PeerChannels> {
        self.channels.get(name)?.clone()
    }

    /// Somebody who could not be reached, and the search for it; what that finds is for
    /// [`found`](Self::found).
    pub(super) fn next_resolve(
        &mut self,
    ) -> Option<(NodeName, impl Future<Output = Resolution> + use<>)> {
        let name = self.unresolved.pop()?;
        let (resolver, target) = (Arc::clone(&self.resolver), name.clone());
        let (group, lease_params) = (self.group, self.lease_params);
        let resolve = async move {
            let mut resolution = Resolution::Unreachable;
            if let Ok(channels) = resolver(target).await
                // Who has yet to begin is somebody else then.
                && let Ok(BootstrapState::Initialized(info)) = channels.data.ask(ReplicaRpc::Identify).await
            {
                let (peer_group, _, peer_params) = info.0;
                resolution = match peer_params == lease_params {
                    _ if peer_group != group => Resolution::GroupMismatch,
                    true => return Resolution::Resolved(channels),
                    false => Resolution::LeaseParamsMismatch(peer_params),
                };
            }
            sleep(RESOLVE_RETRY_DELAY).await;
            resolution
        };
        Some((name, resolve))
    }

    pub(super) fn on_resolved(&mut self, name: NodeName, resolution: Resolution) {
        self.group_mismatches.remove(&name);
        self.channels.remove(&name);
        match resolution {
            Resolution::Resolved(channels) => {
                self.lease_mismatches.remove(&name);
                self.channels.insert(name, Some(channels));
            }
            Resolution::Unreachable => {}
            Resolution::GroupMismatch => drop(self.group_mismatches.insert(name)),
            Resolution::LeaseParamsMismatch(theirs) => {
                let ours = self.lease_params;
                if self.lease_mismatches.insert(name.clone()) {
                    tracing::error!(
                        %name, ?theirs, ?ours,
                        "a replica is left out: all need the same `election_min` and `drift`"
                    );
                }
            }
        }
    }
}
