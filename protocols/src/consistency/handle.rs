//! [`ConsistentLog`]: writes and reads on behalf of a session.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::error::ConsistencyError;
use super::frontier::{Frontier, MAX_LOGS, Rejection};
use super::log_set::LogSet;
use super::token::SessionToken;
use super::tracked::{SessionContext, Tracked, TrackedCommand, TrackedResponse};
use crate::replicated_log::{ReplicatedLog, StateMachine};
use crate::statistics::{Sample, Statistics, samples};

/// Equal to the time that a log waits for a leader, which is enough for several elections.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The guarantee of a read, from the strongest to the weakest. The guide
/// `docs/cluster/logs.md#levels` compares them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// The read sees every write that completed before it began, in any session.
    Linearizable,
    /// All writes and all reads at this level or above appear in one order, across all logs. It
    /// respects the order within each session, but not real time.
    Sequential,
    /// The read sees every write that its session has made or seen, and all that those depend on.
    Causal,
    /// The read sees some prefix of the log. It neither uses nor changes the token.
    Eventual,
}

/// A handle to a replicated log whose reads choose their [`Consistency`]. Created by
/// [`LogSet::add`] or `Cluster::consistent_log`. Cheap to clone.
pub struct ConsistentLog<A: StateMachine> {
    set: LogSet,
    name: Arc<str>,
    log: ReplicatedLog<Tracked<A>>,
    timeout: Duration,
    counters: Arc<Counters>,
}

#[derive(Default)]
struct Counters {
    local_reads: AtomicU64,
    leader_reads: AtomicU64,
    timeouts: AtomicU64,
    rejected_tokens: AtomicU64,
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl<A: StateMachine> ConsistentLog<A> {
    pub(super) fn new(set: LogSet, name: &str, log: ReplicatedLog<Tracked<A>>) -> Self {
        Self {
            set,
            name: name.into(),
            log,
            timeout: DEFAULT_TIMEOUT,
            counters: Arc::default(),
        }
    }

    /// Returns a handle on which a read, or the verification of the token before a write, takes at
    /// most `timeout`. The log itself still gives up after 5 s without a leader. Default: 5 s.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout,
            ..self.clone()
        }
    }

    /// Returns the underlying log, for its leader and its membership.
    #[must_use]
    pub const fn replicated_log(&self) -> &ReplicatedLog<Tracked<A>> {
        &self.log
    }

    /// Replicates `command` as [`ReplicatedLog::propose`] does, records that it depends on all that
    /// the session has seen, and advances `token` past it.
    ///
    /// # Errors
    ///
    /// Returns a [`ConsistencyError`] and leaves `token` unchanged. After
    /// [`Unknown`](crate::replicated_log::ProposeError::Unknown), the command may be applied at any
    /// later time or never, and the session is not guaranteed to see it.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, `token` is unchanged, and the command may or may not be applied.
    pub async fn propose(
        &self,
        token: &mut SessionToken,
        command: A::Command,
    ) -> Result<A::Response, ConsistencyError> {
        let mut dependencies = token.positions.clone();
        let position = dependencies.remove(&*self.name).unwrap_or_default();

        // Every reader of this log inherits the dependencies, so a forged one would invalidate all
        // their tokens.
        let verify = async {
            for (log, position) in &dependencies {
                self.set.verify(log, *position).await?;
            }
            Ok(())
        };
        self.within_timeout(verify).await?;

        // An ID of 0 stands for a log that has no commands yet.
        let session = SessionContext {
            new_log_id: self.set.system.random().max(1),
            position,
            dependencies,
        };
        let command = TrackedCommand { session, command };
        let TrackedResponse(result) = self.log.propose(&command).await?;
        let (frontier, response) = match result {
            Ok(applied) => applied,
            Err(rejection) => {
                increment(&self.counters.rejected_tokens);
                return Err(ConsistencyError::rejected(&self.name, rejection));
            }
        };

        token.observe(&self.name, frontier);
        token.last_log = Some(self.name.to_string());
        Ok(response)
    }

    /// Runs `query` on the local replica once it satisfies `level` for the session of `token`, and
    /// advances `token` to the state that it saw.
    ///
    /// # Errors
    ///
    /// Returns [`Timeout`](ConsistencyError::Timeout) or [`Log`](ConsistencyError::Log) if this
    /// node cannot serve the read, and another [`ConsistencyError`] if the token is
    /// [invalid](ConsistencyError::is_invalid_token). A read never falls back to a weaker level.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: `token` changes only if the read succeeds.
    pub async fn read<R: Send + 'static>(
        &self,
        level: Consistency,
        token: &mut SessionToken,
        query: impl Fn(&A) -> R + Clone + Send + 'static,
    ) -> Result<R, ConsistencyError> {
        let read = async {
            if level == Consistency::Eventual {
                let query = move |state: &Tracked<A>| query(&state.state_machine);
                let value = self.log.read_local(query).await?;
                increment(&self.counters.local_reads);
                return Ok(value);
            }

            let (frontier, value) = self.read_in_session(level, token, query).await?;
            *token = self.advance(token, frontier).await?;

            if level != Consistency::Causal {
                token.last_log = Some(self.name.to_string());
            }

            Ok(value)
        };

        self.within_timeout(read).await
    }

    async fn read_in_session<R: Send + 'static>(
        &self,
        level: Consistency,
        token: &SessionToken,
        query: impl Fn(&A) -> R + Clone + Send + 'static,
    ) -> Result<(Frontier, R), ConsistencyError> {
        let position = token.position(&self.name);
        let query = move |state: &Tracked<A>| {
            state.frontier.check(position)?;
            Ok::<_, Rejection>((state.frontier.clone(), query(&state.state_machine)))
        };

        let changes_log = matches!(&token.last_log, Some(last) if **last != *self.name);
        let needs_leader =
            level == Consistency::Linearizable || (level == Consistency::Sequential && changes_log);

        let mut result = Err(Rejection::Ahead);
        if !needs_leader {
            result = self.log.read_local(query.clone()).await?;
        }

        let mut counter = &self.counters.local_reads;
        // A linearizable read catches up with every position that was ever issued. Unlike waiting
        // for the position, it completes even if the log will never reach that position.
        if matches!(result, Err(Rejection::Ahead)) {
            result = self.log.read(query).await?;
            counter = &self.counters.leader_reads;
        }

        let read = result.map_err(|rejection| ConsistencyError::rejected(&self.name, rejection))?;
        increment(counter);
        Ok(read)
    }

    /// Returns `token` after a read that saw `frontier`.
    async fn advance(
        &self,
        token: &SessionToken,
        frontier: Frontier,
    ) -> Result<SessionToken, ConsistencyError> {
        for (log, dependency) in &frontier.dependencies {
            // A position from after a restore would replace a lost one, and hide the loss.
            if let Some(position) = token.positions.get(log)
                && position.is_across_restore(*dependency)
            {
                self.set.verify(log, *position).await?;
            }
        }

        let mut token = token.clone();
        token.observe(&self.name, frontier);

        if token.positions.len() > MAX_LOGS {
            return Err(ConsistencyError::TooManyLogs);
        }
        Ok(token)
    }

    /// Runs `request` with the timeout, and counts its failure.
    async fn within_timeout<T>(
        &self,
        request: impl Future<Output = Result<T, ConsistencyError>>,
    ) -> Result<T, ConsistencyError> {
        let Ok(result) = timeout(self.timeout, request).await else {
            increment(&self.counters.timeouts);
            return Err(ConsistencyError::Timeout(self.timeout));
        };

        if matches!(&result, Err(error) if error.is_invalid_token()) {
            increment(&self.counters.rejected_tokens);
        }

        result
    }
}

impl<A: StateMachine> Statistics for ConsistentLog<A> {
    const KIND: &'static str = "consistent_logs";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Some(samples! {
            /// Reads that were served without contacting another node.
            "greenroom_consistency_local_reads_total" => load(&self.counters.local_reads),
            /// Reads that first caught up with the leader or the external store.
            "greenroom_consistency_leader_reads_total" => load(&self.counters.leader_reads),
            /// Requests for which this node did not catch up in time.
            "greenroom_consistency_timeouts_total" => load(&self.counters.timeouts),
            /// Requests that failed because of their session token.
            "greenroom_consistency_rejected_tokens_total" => load(&self.counters.rejected_tokens),
        })
    }
}

impl<A: StateMachine> Clone for ConsistentLog<A> {
    fn clone(&self) -> Self {
        Self {
            set: self.set.clone(),
            name: Arc::clone(&self.name),
            log: self.log.clone(),
            timeout: self.timeout,
            counters: Arc::clone(&self.counters),
        }
    }
}

impl<A: StateMachine> fmt::Debug for ConsistentLog<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ConsistentLog").field(&self.name).finish()
    }
}
