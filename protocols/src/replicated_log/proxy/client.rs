//! [`Client`]: sends the requests of a [proxy](crate::replicated_log::LogProxy) to the leader of
//! its log.
//!
//! # Design
//!
//! Each response names the leader, and the next request goes there. A voter that is not the leader
//! forwards a request, so any voter that this node can reach will do.
//!
//! A leader that is paused or cut off sends nothing that would end a request. While one is slow,
//! the client therefore asks the other voters for the leader. Sending them the request instead
//! would add load just when the leader has too much.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{Either, select};
use greenroom::remote::{Node, ReconnectingRef};
use greenroom::{DEFAULT_TIMEOUT, Failure};
use greenroom_protocols_core::raft::GroupId;
use greenroom_resilience::unstable::WarningLimiter;
use greenroom_resilience::{Deadline, logging};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::server::{Payload, ProxyCall, Request};
use crate::host::Retry;
use crate::replicated_log::error::ProposeError;
use crate::replicated_log::handle::LEADER_WAIT_TIMEOUT;
use crate::replicated_log::leader::lease::LeaderInfo;

/// The delays between attempts. The longest is short compared with an election.
const RETRY_DELAYS: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_millis(50);

/// The time after which a request is slow, and between two checks of its voter.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// How long a voter may take to name the leader.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct Client {
    pub(super) node: Node,
    pub(super) log: String,
    /// The name of the servers. It includes the cluster, so that those of another are not found.
    pub(super) published_name: String,
    pub(super) failovers: AtomicU64,
    /// The seed for the jitter of the next call.
    jitter_seed: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The voters other than this node. Requests go to the first.
    voters: Vec<Voter>,
    /// The highest term in which a leader was reported.
    term: u64,
    /// The number of probes, which all slow requests share. It selects the next voter to probe.
    probe_count: usize,
    last_probe: Option<Instant>,
    warnings: WarningLimiter,
}

#[derive(Clone)]
struct Voter {
    name: String,
    server: ReconnectingRef<Request>,
}

impl Client {
    pub(super) fn new(node: &Node, log: &str, cluster: GroupId) -> Self {
        // A node does not expose its system, but its identity differs from that of all others.
        let mut hasher = DefaultHasher::new();
        (node.name(), node.generation(), log).hash(&mut hasher);

        Self {
            node: node.clone(),
            log: log.to_owned(),
            published_name: format!("greenroom/log-proxy/{:x}/{log}", cluster.0),
            failovers: AtomicU64::new(0),
            jitter_seed: AtomicU64::new(hasher.finish()),
            state: Mutex::default(),
        }
    }

    pub(super) fn set_voters(&self, names: &[&str]) {
        let voters = &mut self.state.lock().voters;
        voters.retain(|voter| names.contains(&voter.name.as_str()));

        for &name in names {
            if name != self.node.name() && voters.iter().all(|voter| voter.name != name) {
                voters.push(Voter {
                    name: name.to_owned(),
                    server: ReconnectingRef::new(&self.node, name, &self.published_name),
                });
            }
        }
    }

    /// Returns the number of voters other than this node.
    pub(super) fn voter_count(&self) -> usize {
        self.state.lock().voters.len()
    }

    /// Sends `call` to one voter after the other, until one serves it or the time is up.
    pub(super) async fn call(&self, call: ProxyCall) -> Result<Bytes, ProposeError> {
        let seed = self.jitter_seed.fetch_add(1, Ordering::Relaxed);
        let mut retry = Retry::seeded(RETRY_DELAYS, seed).limit(LEADER_WAIT_TIMEOUT);
        let error = match call {
            ProxyCall::Propose(_) => ProposeError::Unknown,
            _ => ProposeError::NoLeader,
        };

        loop {
            let voter = self.state.lock().voters.first().cloned();
            let cause = match &voter {
                Some(voter) => match self.attempt(voter, call.clone()).await {
                    Ok(result) => return result,
                    Err(cause) => cause,
                },
                None => Failure::message("this node knows no other voter"),
            };

            // The caller's deadline says nothing about the voter.
            if Deadline::current().is_some_and(Deadline::is_expired) {
                return Err(error);
            }

            let voter = voter.map(|voter| voter.name);
            if let Some(voter) = &voter {
                self.fail_over(voter);
            }

            if retry.is_expired() {
                let suppressed = self.state.lock().warnings.admit();
                if let Some(suppressed) = suppressed {
                    logging::warn!(
                        log = self.log, voter, %cause, suppressed,
                        "no voter serves the log; check that a majority of them is reachable"
                    );
                }

                return Err(error);
            }

            retry.wait().await;
        }
    }

    /// The outer error means that another voter may serve `call`.
    async fn attempt(
        &self,
        voter: &Voter,
        call: ProxyCall,
    ) -> Result<Result<Bytes, ProposeError>, Failure> {
        if !voter.server.is_connected() {
            return Err(Failure::message("the voter is not connected"));
        }

        match select(pin!(self.send(voter, call)), pin!(self.abandon(voter))).await {
            Either::Left((result, _)) => result,
            Either::Right((cause, _)) => Err(Failure::message(cause)),
        }
    }

    async fn send(
        &self,
        voter: &Voter,
        call: ProxyCall,
    ) -> Result<Result<Bytes, ProposeError>, Failure> {
        let server = voter.server.resolve().await?;
        let request = server.ask(|reply| Request(call, reply));
        let (leader, result) = request.timeout(DEFAULT_TIMEOUT).await?;
        if let Some(leader) = leader {
            self.follow(&leader);
        }

        match result {
            Ok(Payload::Whole(bytes)) => Ok(Ok(bytes)),
            Ok(Payload::Chunks(mut chunks)) => {
                let mut bytes = Vec::new();
                while let Some(chunk) = timeout(LEADER_WAIT_TIMEOUT, chunks.next()).await? {
                    bytes.extend_from_slice(&chunk?);
                }
                Ok(Ok(bytes.into()))
            }
            Err(
                error @ (ProposeError::Unknown
                | ProposeError::NoLeader
                | ProposeError::Stopped
                | ProposeError::Halted(_)),
            ) => Err(error.into()),
            Err(error @ ProposeError::Damaged(_)) if self.voter_count() > 1 => Err(error.into()),
            Err(error) => Ok(Err(error)),
        }
    }

    /// Returns why a request should no longer wait for `voter`.
    async fn abandon(&self, voter: &Voter) -> &'static str {
        loop {
            sleep(PROBE_INTERVAL).await;
            if !voter.server.is_connected() {
                return "the connection was lost";
            }

            if let Some(other) = self.next_to_probe() {
                drop(timeout(PROBE_TIMEOUT, self.send(&other, ProxyCall::Leader)).await);
            }

            if !self.state.lock().is_first(&voter.name) {
                return "the leader has changed";
            }
        }
    }

    /// Returns the other voters in turn, but at most one per interval.
    fn next_to_probe(&self) -> Option<Voter> {
        let others = {
            let mut state = self.state.lock();
            if state
                .last_probe
                .is_some_and(|last| last.elapsed() < PROBE_INTERVAL)
            {
                return None;
            }

            let count = state.probe_count;
            state.probe_count = count.wrapping_add(1);
            state.last_probe = Some(Instant::now());

            let mut others = state.voters.get(1..)?.to_vec();
            let start = count.checked_rem(others.len())?;
            others.rotate_left(start);
            others
        };

        others.into_iter().find(|voter| voter.server.is_connected())
    }

    /// Sends the next requests to `leader`, unless it is outdated or cannot be reached.
    fn follow(&self, leader: &LeaderInfo) {
        let mut state = self.state.lock();
        if leader.term < state.term {
            return;
        }

        state.term = leader.term;
        let position = state
            .voters
            .iter()
            .position(|voter| voter.name == leader.node);

        if let Some(position @ 1..) = position
            && state.voters[position].server.is_connected()
        {
            state.voters.rotate_left(position);
        }
    }

    /// Sends the next requests to the voter after `failed`, unless they go elsewhere already.
    fn fail_over(&self, failed: &str) {
        self.failovers.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        if state.is_first(failed) {
            state.voters.rotate_left(1);
        }
    }
}

impl State {
    fn is_first(&self, name: &str) -> bool {
        self.voters.first().is_some_and(|voter| voter.name == name)
    }
}
