//! How a [`Replica`] comes to take part, and who goes.

use std::collections::BTreeMap;

use bytes::Bytes;
use greenroom::{ActorResult, Reply};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{Configuration, Input, MemberKind, Raft, ReplicaId};

use super::error::ProposeError;
use super::host::{ReplicaContext, ReplicaHost};
use super::pending::PendingRequest;
use super::rpc::ReplicaRpc;
use super::state_machine::StateMachine;
use crate::opaque::Opaque;

impl<A: StateMachine> ReplicaHost<A> {
    /// Lets those who are named go on, and nobody else. Who is new is admitted when it asks.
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
            // Misspelt, it would cost the log the member that was meant.
            let reason = format!("{name} does not take part");
            reply.send(Err(ProposeError::MembershipChange(reason)));
            return None;
        }
        let retained = current.members();
        let retained = retained
            .filter_map(|(replica, _)| Some((replica.clone(), *members.get(&replica.node)?)));
        // While they change, who stays is there twice.
        match Configuration::new(retained.collect::<BTreeMap<_, _>>()) {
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

    /// Lets a replica take part that is new, or has come in the place of one that has lost its
    /// journal: first to learn, if it is to vote. It asks until it does.
    pub(super) fn handle_join(
        &mut self,
        (joiner, requested_kind): &(ReplicaId, MemberKind),
        raft: &Raft<Bytes>,
    ) -> Option<Input<Bytes>> {
        let current = raft.configuration();
        if !raft.is_leader() || current.is_joint() || current.kind_of(joiner).is_some() {
            return None;
        }
        let kind = match requested_kind {
            MemberKind::Voter => MemberKind::Staging,
            kind => *kind,
        };
        let others = current
            .members()
            .filter(|(replica, _)| replica.node != joiner.node);
        let others = others.map(|(replica, kind)| (replica.clone(), kind));
        let members = Configuration::new(others.chain([(joiner.clone(), kind)])).ok()?;
        // Whether it worked it sees by the log.
        let ignore_result = PendingRequest::Read(Box::new(|_| {}));
        let id = self.pending.add(ignore_result);
        Some(Input::ChangeMembership { id, members })
    }

    /// Asks to take part, if it never has. Who was taken out stays out.
    pub(super) fn request_join(
        &mut self,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> ActorResult {
        if raft.is_awaiting_join() {
            for name in self.join_as.1.clone() {
                let request = Opaque((raft.id().clone(), self.join_as.0));
                // Some are not there; the leader is.
                let _ = self.send(&name, ReplicaRpc::Join(request), ctx)?;
            }
        }
        Ok(())
    }
}
