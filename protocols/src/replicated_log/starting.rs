//! [`StartingLog`]: the backend of a log whose replica is still waiting for the other members.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::System;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::MemberKind;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep};

use super::any_backend::{AnyBackend, POLL_INTERVAL};
use super::any_state::{AnyRead, AnyValue};
use super::error::ProposeError;
use super::leader::lease::{LeaderInfo, LeaderLease};

/// Behaves like a replica without a leader until the start has ended, and then like its result.
pub(super) struct StartingLog {
    system: System,
    /// The replica, or `None` if it will never start.
    replica: SetOnce<Option<Arc<dyn AnyBackend>>>,
    /// Stands in for the lease of the replica. It is never granted.
    placeholder: Arc<LeaderLease>,
}

/// Ends the start of a [`StartingLog`]. If it is dropped instead, the log has stopped.
pub(super) struct Start(Arc<StartingLog>);

impl Start {
    pub(super) fn finish(self, replica: Arc<dyn AnyBackend>) {
        let _ = self.0.replica.set(Some(replica));
    }
}

impl Drop for Start {
    fn drop(&mut self) {
        // This has no effect after `finish`.
        let _ = self.0.replica.set(None);
        self.0.placeholder.close();
    }
}

impl StartingLog {
    pub(super) fn new(system: &System) -> (Arc<Self>, Start) {
        let log = Arc::new(Self {
            system: system.clone(),
            replica: SetOnce::new(),
            placeholder: LeaderLease::new(Instant::now()),
        });
        (Arc::clone(&log), Start(log))
    }

    pub(super) fn replica(&self) -> Result<&dyn AnyBackend, ProposeError> {
        match self.replica.get() {
            Some(Some(replica)) => Ok(&**replica),
            Some(None) => Err(ProposeError::Stopped),
            None => Err(ProposeError::NoLeader),
        }
    }

    fn forward<'a, T: Send + 'a>(
        &'a self,
        request: impl FnOnce(&'a dyn AnyBackend) -> BoxFuture<'a, Result<T, ProposeError>>,
    ) -> BoxFuture<'a, Result<T, ProposeError>> {
        match self.replica() {
            Ok(replica) => request(replica),
            Err(error) => ready(Err(error)).boxed(),
        }
    }
}

impl AnyBackend for StartingLog {
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<AnyValue, ProposeError>> {
        self.forward(|replica| replica.propose(command))
    }

    fn read(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.forward(|replica| replica.read(read))
    }

    fn read_local(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.forward(|replica| replica.read_local(read))
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>> {
        if !self.replica.initialized() {
            return ready(Ok(None)).boxed();
        }

        self.forward(AnyBackend::leader)
    }

    fn changed(&self) -> BoxFuture<'static, ()> {
        self.replica()
            .map_or_else(|_| sleep(POLL_INTERVAL).boxed(), AnyBackend::changed)
    }

    fn lease(&self) -> &Arc<LeaderLease> {
        self.replica().map_or(&self.placeholder, AnyBackend::lease)
    }

    fn system(&self) -> &System {
        &self.system
    }

    fn started(&self) -> BoxFuture<'_, ()> {
        self.replica.wait().map(drop).boxed()
    }

    fn health_changed(&self) {
        if let Ok(replica) = self.replica() {
            replica.health_changed();
        }
    }

    fn has_successor(&self) -> BoxFuture<'_, bool> {
        self.replica()
            .map_or_else(|_| ready(false).boxed(), AnyBackend::has_successor)
    }

    fn election_timeout(&self) -> Duration {
        self.replica()
            .map_or(Duration::ZERO, AnyBackend::election_timeout)
    }

    fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.forward(|replica| replica.change_membership(members))
    }
}

impl fmt::Debug for StartingLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StartingLog").field(&self.replica()).finish()
    }
}
