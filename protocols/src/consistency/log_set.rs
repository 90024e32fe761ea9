//! [`LogSet`]: the logs of one node that sessions can span.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::System;
use parking_lot::Mutex;

use super::error::ConsistencyError;
use super::frontier::{Frontier, MAX_LOGS, Position, Rejection};
use super::handle::ConsistentLog;
use super::token::is_valid_name;
use super::tracked::Tracked;
use crate::replicated_log::{ProposeError, ReplicatedLog, StateMachine};

/// The logs of one node that sessions can span. Cheap to clone.
///
/// Before a write, the node verifies the token against its replicas of these logs. A `Cluster` has
/// one set for all logs that `Cluster::consistent_log` starts.
#[derive(Clone)]
pub struct LogSet {
    pub(super) system: System,
    logs: Arc<Mutex<BTreeMap<String, Arc<dyn AnyLog>>>>,
}

#[derive(Clone, Copy)]
enum ReadMode {
    /// Reads the local replica, which may lag.
    Local,
    Linearizable,
}

/// A log without the type of its state machine.
trait AnyLog: Send + Sync {
    fn frontier(&self, mode: ReadMode) -> BoxFuture<'_, Result<Frontier, ProposeError>>;
}

impl<A: StateMachine> AnyLog for ReplicatedLog<Tracked<A>> {
    fn frontier(&self, mode: ReadMode) -> BoxFuture<'_, Result<Frontier, ProposeError>> {
        let query = |state: &Tracked<A>| state.frontier.clone();
        match mode {
            ReadMode::Local => self.read_local(query).boxed(),
            ReadMode::Linearizable => self.read(query).boxed(),
        }
    }
}

impl LogSet {
    /// The maximum number of logs in a set.
    pub const MAX_LOGS: usize = MAX_LOGS;

    /// Creates an empty set on the node that runs `system`.
    #[must_use]
    pub fn new(system: &System) -> Self {
        Self {
            system: system.clone(),
            logs: Arc::default(),
        }
    }

    /// Adds this node's replica of `log`. Tokens identify the log by `name`, which must be the same
    /// on all nodes.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidName`](ConsistencyError::InvalidName) if `name` is invalid or in use, and
    /// [`TooManyLogs`](ConsistencyError::TooManyLogs) if the set has 16 logs.
    pub fn add<A: StateMachine>(
        &self,
        name: &str,
        log: ReplicatedLog<Tracked<A>>,
    ) -> Result<ConsistentLog<A>, ConsistencyError> {
        self.insert(name, Arc::new(log.clone()))?;
        Ok(ConsistentLog::new(self.clone(), name, log))
    }

    fn insert(&self, name: &str, log: Arc<dyn AnyLog>) -> Result<(), ConsistencyError> {
        let mut logs = self.logs.lock();
        if !is_valid_name(name) || logs.contains_key(name) {
            return Err(ConsistencyError::InvalidName(name.to_owned()));
        }

        if logs.len() == MAX_LOGS {
            return Err(ConsistencyError::TooManyLogs);
        }

        logs.insert(name.to_owned(), log);
        Ok(())
    }

    /// Checks that the log `name` has `position`. Contacts leaders only if local replicas lag.
    pub(super) async fn verify(
        &self,
        name: &str,
        position: Position,
    ) -> Result<(), ConsistencyError> {
        let log = self.logs.lock().get(name).cloned();
        let Some(log) = log else {
            return self.verify_as_dependency(name, position).await;
        };

        let mut checked = log.frontier(ReadMode::Local).await?.check(position);
        if checked == Err(Rejection::Ahead) {
            checked = log.frontier(ReadMode::Linearizable).await?.check(position);
        }

        checked.map_err(|rejection| ConsistencyError::rejected(name, rejection))
    }

    /// Accepts a position in a log that this node lacks if a local log depends on it. Sessions
    /// inherit such positions, even from logs that are no longer in use.
    async fn verify_as_dependency(
        &self,
        name: &str,
        position: Position,
    ) -> Result<(), ConsistencyError> {
        let logs: Vec<_> = self.logs.lock().values().cloned().collect();
        for mode in [ReadMode::Local, ReadMode::Linearizable] {
            for log in &logs {
                let frontier = log.frontier(mode).await?;
                if let Some(known) = frontier.dependencies.get(name)
                    && known.includes(position)
                    && !known.is_across_restore(position)
                {
                    return Ok(());
                }
            }
        }

        Err(ConsistencyError::UnknownLog(name.to_owned()))
    }
}

impl fmt::Debug for LogSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.logs.lock().keys().cloned().collect();
        f.debug_tuple("LogSet").field(&names).finish()
    }
}
