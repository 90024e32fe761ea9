//! How a Raft replica joins its group, and adds and removes members.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use greenroom::{ActorResult, Reply};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{Configuration, Input, MemberKind, Raft, ReplicaId};

use super::io::{ReplicaContext, ReplicaHost};
use super::pending_requests::PendingRequest;
use crate::compact_encoding::Opaque;
use crate::replicated_log::error::ProposeError;
use crate::replicated_log::raft::rpc::ReplicaRpc;

impl ReplicaHost {
    /// Proposes a configuration that retains only `members`. New nodes are added by
    /// [`handle_join`](Self::handle_join) instead.
    pub(super) fn change_membership(
        &mut self,
        members: &BTreeMap<NodeName, MemberKind>,
        reply: Reply<Result<(), ProposeError>>,
        raft: &Raft<Bytes>,
    ) -> Option<Input<Bytes>> {
        let current = raft.configuration();
        let is_known =
            |name: &NodeName| current.members().any(|(replica, _)| replica.node == *name);
        if let Some(name) = members.keys().find(|name| !is_known(name)) {
            // Ignoring a misspelled name would remove the member that was meant.
            let reason = format!("{name} is not a member of the log");
            reply.send(Err(ProposeError::MembershipChange(reason)));
            return None;
        }

        // A joint configuration lists retained members twice, so deduplicate them.
        let retained: BTreeMap<_, _> = current
            .members()
            .filter_map(|(replica, _)| Some((replica.clone(), *members.get(&replica.node)?)))
            .collect();
        match Configuration::new(retained) {
            Ok(members) => {
                let id = self.pending.add(PendingRequest::ChangeMembership(reply));
                Some(Input::ChangeMembership { id, members })
            }
            Err(error) => {
                reply.send(Err(ProposeError::MembershipChange(error.to_string())));
                None
            }
        }
    }

    /// Adds a new replica to the Raft group, replacing any earlier replica on the same node, such
    /// as one that lost its journal. A voter is first added as a staging member, which does not
    /// vote until it has caught up. The joiner retries until it is added.
    ///
    /// Only one change runs at a time, so each also adds the learners that have asked meanwhile.
    pub(super) fn handle_join(
        &mut self,
        (joiner, requested_kind): &(ReplicaId, MemberKind),
        raft: &Raft<Bytes>,
    ) -> Option<Input<Bytes>> {
        let current = raft.configuration();
        if !raft.is_leader() || current.kind_of(joiner).is_some() {
            return None;
        }

        let term = raft.last_entry_id().term;
        if current.is_joint() || !raft.is_configuration_committed() {
            if *requested_kind == MemberKind::Learner {
                self.waiting_learners.add(term, joiner.clone());
            }
            return None;
        }

        let mut members = BTreeMap::new();
        for (replica, kind) in current.members() {
            members.insert(replica.node.clone(), (replica.clone(), kind));
        }

        // A voter is replaced only by a request of its own, so that a change never drops several.
        for (node, learner) in self.waiting_learners.take(term) {
            if members
                .get(&node)
                .is_none_or(|(_, kind)| *kind == MemberKind::Learner)
            {
                members.insert(node, (learner, MemberKind::Learner));
            }
        }

        let kind = match requested_kind {
            MemberKind::Voter => MemberKind::Staging,
            kind => *kind,
        };
        members.insert(joiner.node.clone(), (joiner.clone(), kind));
        let members = Configuration::new(members.into_values()).ok()?;

        // No reply is needed: the joiner learns the result from the log.
        let ignore_result = PendingRequest::Read(Box::new(|_| {}));
        let id = self.pending.add(ignore_result);
        Some(Input::ChangeMembership { id, members })
    }

    /// Proposes a configuration without the learners that have been disconnected for too long.
    pub(super) fn remove_expired_learners(&mut self, raft: &Raft<Bytes>) -> Option<Input<Bytes>> {
        let is_connected = |name: &NodeName| self.peers.get(name).is_some();
        let members = self.learners.as_mut()?.tick(raft, is_connected)?;
        // If the change is refused, the next tick proposes it again.
        let id = self.pending.add(PendingRequest::Read(Box::new(|_| {})));
        Some(Input::ChangeMembership { id, members })
    }

    /// Asks to join the group if this replica has never been a member. A removed replica does not
    /// rejoin, unless it is a learner that may have expired.
    pub(super) fn request_join(
        &mut self,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        // A voter that was demoted can expire too, and must then rejoin as a learner.
        if raft.configuration().kind_of(raft.id()) == Some(MemberKind::Learner) {
            self.join_kind = MemberKind::Learner;
        }

        // The leader does not tell a learner that it was removed, but only stops sending to it.
        let mut may_have_expired = false;
        if let Some(learners) = &mut self.learners {
            let has_received = std::mem::take(&mut learners.has_received);
            let has_core_received = self.core.take_has_received();
            may_have_expired =
                self.join_kind == MemberKind::Learner && !has_received && !has_core_received;
        }

        if !raft.is_awaiting_join() && !may_have_expired {
            return Ok(());
        }

        // The leader may have become a voter after this replica started.
        let mut names: BTreeSet<_> = self.initial_peers.iter().cloned().collect();
        let members = raft.configuration().members();
        let voters = members.filter(|(_, kind)| *kind == MemberKind::Voter);
        names.extend(voters.map(|(replica, _)| replica.node.clone()));
        names.remove(&raft.id().node);

        for name in names {
            let request = Opaque((raft.id().clone(), self.join_kind));
            // Some peers may be unreachable. Only the leader needs to receive the request.
            let _ = self.send(&name, ReplicaRpc::Join(request), ctx)?;
        }

        Ok(())
    }
}
