//! Bootstraps a new Raft group. A replica's ID includes the ID of its journal, which each node
//! generates itself, so the initial members must first exchange their IDs.
//!
//! The voting member with the lowest name creates the group once all others have reported an empty
//! journal. The others then adopt its configuration. A node that has lost its journal therefore
//! never creates a second group: a peer reports that one exists. Nor does a learner that the other
//! members do not list, whatever its name.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use greenroom::DEFAULT_TIMEOUT;
use greenroom::prelude::*;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    Configuration, GroupId, MemberKind, PersistentState, ReplicaId,
};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::time::{Instant, sleep};

use super::rpc::{BootstrapState, ReplicaRpc};
use super::transport::Resolver;
use crate::compact_encoding::Opaque;
use crate::replicated_log::error::StartError;

/// The delay between two rounds of querying the other initial members.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long bootstrap waits before it first warns about missing initial members. Members that are
/// started together find each other within this time.
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(5);

/// What the voting member with the lowest name does if all initial members have an empty journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfMissing {
    Create,
    Wait,
    Fail,
}

/// An actor that answers peers' `Identify` requests with the local replica's ID during bootstrap,
/// before the replica itself is running.
pub(crate) struct BootstrapResponder(pub(crate) ReplicaId);

impl Actor for BootstrapResponder {
    type Msg = ReplicaRpc;

    async fn handle(&mut self, rpc: ReplicaRpc, _: &mut Context<Self>) -> ActorResult {
        // Other RPCs can be dropped, because their senders retry.
        if let ReplicaRpc::Identify(reply) = rpc {
            reply.send(BootstrapState::Uninitialized(Opaque(self.0.clone())));
        }
        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

async fn query_bootstrap_state(
    resolver: &Resolver,
    name: NodeName,
) -> Result<BootstrapState, Failure> {
    let channels = resolver(name).await?;
    let identify = channels.data.ask(ReplicaRpc::Identify);
    Ok(identify.timeout(DEFAULT_TIMEOUT).await?)
}

/// Polls the other `members` until the initial state of this replica's journal is known. Fails if
/// this node would create a group with an even number of voters.
pub(crate) async fn bootstrap(
    log: &str,
    local: ReplicaId,
    members: &BTreeMap<NodeName, MemberKind>,
    if_missing: IfMissing,
    resolver: &Resolver,
) -> Result<PersistentState<Bytes>, StartError> {
    let others: Vec<_> = members
        .keys()
        .filter(|name| **name != local.node)
        .cloned()
        .collect();
    let creator = members
        .iter()
        .find(|(_, kind)| kind.is_voting())
        .map(|(name, _)| name);

    let started_at = Instant::now();
    let mut warnings = WarningLimiter::default();
    loop {
        let queries = others
            .iter()
            .map(|name| query_bootstrap_state(resolver, name.clone()));
        let states = join_all(queries).await;

        let mut missing = Vec::new();
        let mut uninitialized = BTreeMap::from([(local.clone(), members[&local.node])]);
        for (name, state) in others.iter().zip(states) {
            match state {
                Err(error) => missing.push(format!("{name} ({error})")),
                Ok(BootstrapState::Uninitialized(Opaque(replica))) => {
                    uninitialized.insert(replica, members[name]);
                }
                Ok(BootstrapState::Initialized(Opaque((group, initial_members)))) => {
                    return Ok(match initial_members.kind_of(&local) {
                        Some(_) => PersistentState::bootstrap(group, local, initial_members),
                        None => PersistentState::join(group, local),
                    });
                }
            }
        }

        let is_creator = creator == Some(&local.node);
        let decides = is_creator && uninitialized.len() == members.len();
        if decides && if_missing == IfMissing::Fail {
            return Err(StartError::NotFound);
        }

        if decides && if_missing == IfMissing::Create {
            let voters = members.values().filter(|kind| kind.is_voting()).count();
            if voters.is_multiple_of(2) {
                return Err(StartError::EvenVoterCount(voters));
            }

            let members =
                Configuration::new(uninitialized).expect("the initial members were validated");
            return Ok(PersistentState::bootstrap(
                GroupId(local.journal_id),
                local,
                members,
            ));
        }

        if started_at.elapsed() >= FIRST_WARNING_DELAY && warnings.admit().is_some() {
            if if_missing == IfMissing::Wait {
                missing.push("a member that has the log, such as a restored node".to_owned());
            } else if missing.is_empty()
                && let Some(name) = creator
            {
                missing.push(format!("{name} (it creates the log; see its warnings)"));
            }

            logging::warn!(
                log, node = %local.node, waiting_for = missing.join(", "),
                "log is waiting for members: all of them must be running for its first start"
            );
        }

        sleep(POLL_INTERVAL).await;
    }
}
