//! Distinguishes a duplicate node name from a restart, and decides which process stops.
//!
//! A process is a duplicate only if the known holder of the name answers a probe that is sent after
//! the other process has connected. Addresses and clocks are not used as evidence.

use std::io;
use std::time::Duration;

use greenroom_machine::NodeName;

use super::dialer::FailureCause;
use super::{ConnectError, Shared};
use crate::remote::connection::node_instance::Instance;
use crate::remote::connection::{Connection, WaitFor};
use crate::remote::link::peer_state::PeerState;
use crate::remote::messages::directory_protocol::{DirectoryMsg, PublishedActor};
use crate::remote::session::{DuplicateName, Frame, HandshakeRefusal, Hello};
use crate::system::System;

/// How long to wait for the process known under a node name to answer a liveness probe before a new
/// process is accepted as its restart. It must fit in the handshake timeout.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl Shared {
    /// Returns the process other than `candidate` that is running as the peer `name`, if any.
    async fn running_holder(&self, name: &NodeName, candidate: &Instance) -> Option<Instance> {
        let mut link_handle = self.peer(name.as_str())?.main;
        let association = link_handle.association;
        let holder = || {
            association
                .peer_instance
                .lock()
                .clone()
                .filter(|known| known.generation != candidate.generation)
        };

        // There is nothing to probe unless another process is known under the name.
        holder()?;

        let probe = async {
            let directory = association.directory::<DirectoryMsg<PublishedActor>>();
            directory
                .ask(DirectoryMsg::IsRunning)
                .timeout(PROBE_TIMEOUT)
                .await
        };

        let is_running = tokio::select! {
            biased;
            _ = link_handle.state.wait_for(|state| *state != PeerState::Connected) => false,
            response = probe => response.unwrap_or(false),
        };

        // The candidate itself may have taken over the session and answered.
        holder().filter(|_| is_running)
    }

    /// Fails if a dialed process has the name of another running peer.
    pub(super) async fn check_outbound(
        &self,
        name: &NodeName,
        found: &Instance,
    ) -> Result<(), ConnectError> {
        let Some(known) = self.running_holder(name, found).await else {
            return Ok(());
        };

        let error = duplicate_error(name, &known, found);
        self.warn(name.as_str(), FailureCause::Refused, &error);
        Err(error)
    }

    /// Returns the handshake refusal for a connecting process that has the name of this node or of
    /// another running peer, or `None` if its name is not in use.
    pub(super) async fn check_inbound(
        &self,
        name: &NodeName,
        caller: &Instance,
        hello: &Hello,
    ) -> Option<HandshakeRefusal> {
        let is_own_name = *name == self.identity.name;
        let holder = if is_own_name {
            self.instance.clone()
        } else {
            self.running_holder(name, caller).await?
        };

        let is_superseded = holder.is_newer_than(caller);
        Some(match hello.identity.incompatibility_with(&self.identity) {
            // Names are unique only within a cluster.
            Some(
                refusal @ (HandshakeRefusal::VersionMismatch(..)
                | HandshakeRefusal::ClusterMismatch(_)
                | HandshakeRefusal::SystemMismatch(_)),
            ) => refusal,
            // Only a third node can attest that the newer process has been admitted.
            _ if is_own_name && is_superseded => HandshakeRefusal::SameName(name.clone()),
            _ => HandshakeRefusal::DuplicateName(Box::new(DuplicateName {
                name: name.to_string(),
                holder_address: holder.address,
                refused_address: caller.address.clone(),
                is_superseded,
            })),
        })
    }

    /// Completes the handshake with another process that has this node's name. That process refuses
    /// it, and the refusal determines whether this process must stop.
    pub(super) async fn handshake_with_duplicate(
        &self,
        mut connection: Connection,
    ) -> io::Result<ConnectError> {
        connection.write_frame(&Frame::Hello(Hello {
            identity: self.identity.clone(),
            association_id: 0,
            resume: None,
        }))?;

        match connection.next_frame(WaitFor::Frame).await? {
            Some(Frame::Refused(HandshakeRefusal::DuplicateName(duplicate))) => {
                self.handle_duplicate_refusal(&duplicate);
            }
            Some(Frame::Refused(HandshakeRefusal::SameName(_))) => {}
            Some(Frame::Refused(refusal)) => return Err(io::Error::other(refusal.to_string())),
            _ => return Err(io::Error::other("unexpected frame during the handshake")),
        }

        Ok(duplicate_error(
            &self.identity.name,
            &self.instance,
            &connection.peer_instance,
        ))
    }

    /// Handles a refusal for a duplicate node name by stopping this process, unless it is the newer
    /// of the two and is connected to another node. That node stops the older process, so peers
    /// that disagree do not stop both.
    pub(super) fn handle_duplicate_refusal(&self, duplicate: &DuplicateName) {
        let mut peers = self.peers.lock();
        let is_admitted = peers
            .active()
            .values()
            .any(|peer| peer.state() == PeerState::Connected);
        if is_admitted && !duplicate.is_superseded {
            return;
        }

        let known_peers = peers.leave();
        let listener_task = peers.listener_task.take();
        drop(peers);

        // Disconnect now, so that no other node admits this process while it shuts down.
        if let Some(task) = listener_task {
            task.abort();
        }
        for peer in known_peers {
            peer.start_leave();
        }

        if self.system.is_running() {
            self.system.fail(duplicate.clone());
        }
    }
}

fn duplicate_error(name: &NodeName, known: &Instance, found: &Instance) -> ConnectError {
    ConnectError::Duplicate {
        node: name.to_string(),
        known: known.address.clone(),
        found: found.address.clone(),
    }
}

impl System {
    /// Returns `false` once the system has failed or has begun to shut down.
    pub(super) fn is_running(&self) -> bool {
        let environment = self.environment();
        environment.fatal.get().is_none() && environment.shutdown.lock().result.is_none()
    }
}
