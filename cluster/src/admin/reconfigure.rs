//! Changes to the members and leaders of all logs.
//!
//! # Design
//!
//! Each log has its own leader and its own members, and no change spans logs atomically. A request
//! therefore states a [`Goal`]. The node surveys the cluster, checks the goal against every log,
//! sends a [`Step`] to the leader of each log that differs, and repeats until none does. It keeps
//! no state, so an interrupted request can be repeated on any node.
//!
//! The data logs get no steps for their members, because the nodes adapt those to the voters of the
//! shard log. The goal is still checked against them, and the request waits until they have it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::Method;
use futures::future::join_all;
use greenroom_protocols::host::Retry;
use greenroom_protocols::replicated_log::MemberKind;
use serde::{Deserialize, Serialize};

use super::error::{ApiError, ApiResult};
use super::responses::{Changed, LogStatus, Role};
use super::status::Survey;
use crate::cluster::Cluster;
use crate::node::LogId;

/// How long a change is retried. Long enough for many elections.
const RETRY_PERIOD: Duration = Duration::from_secs(30);

/// The time between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

const NOT_EMBEDDED: &str = "this applies only to the embedded Raft; on other backends, nodes are \
                            not voters, and a leadership moves when its node stops";

type Members = BTreeMap<String, Role>;

/// What a node should be in every log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    Voter,
    Learner,
    Removed,
    Leader,
}

/// A request to the leader of the named log.
#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    TransferLeader {
        log: String,
        to: String,
    },
    /// Applies only while the members are `from`, because the checks were made against those.
    SetMembers {
        log: String,
        from: Members,
        to: Members,
    },
}

#[derive(Deserialize)]
pub(super) struct LogFilter {
    log: Option<String>,
}

pub(super) async fn add_voter(cluster: State<Cluster>, node: Path<String>) -> ApiResult<Changed> {
    converge(&cluster, &node, Goal::Voter, None).await
}

pub(super) async fn remove_voter(
    cluster: State<Cluster>,
    node: Path<String>,
) -> ApiResult<Changed> {
    converge(&cluster, &node, Goal::Learner, None).await
}

pub(super) async fn remove_member(
    cluster: State<Cluster>,
    node: Path<String>,
) -> ApiResult<Changed> {
    converge(&cluster, &node, Goal::Removed, None).await
}

pub(super) async fn transfer_leader(
    cluster: State<Cluster>,
    node: Path<String>,
    filter: Query<LogFilter>,
) -> ApiResult<Changed> {
    converge(&cluster, &node, Goal::Leader, filter.log.as_deref()).await
}

async fn converge(
    cluster: &Cluster,
    node: &str,
    goal: Goal,
    only: Option<&str>,
) -> ApiResult<Changed> {
    if !cluster.backend().has_logs() {
        return Err(ApiError::refused(NOT_EMBEDDED));
    }

    let mut retry = Retry::fixed(RETRY_DELAY, cluster.system()).limit(RETRY_PERIOD);
    let mut changed = BTreeSet::new();
    loop {
        let survey = Survey::take(cluster).await;
        let logs = survey.logs();

        let problems = match plan(&survey, &logs, node, goal, only) {
            Err(error) if changed.is_empty() => return Err(error),
            // Some logs may have changed, so this is no longer a refusal.
            Err(error) => vec![error.message],
            Ok(pending) if pending.is_empty() => {
                let voters: BTreeSet<_> = logs
                    .values()
                    .flat_map(|log| &log.members)
                    .filter(|(_, role)| **role == Role::Voter)
                    .map(|(name, _)| name.clone())
                    .collect();
                return Ok(Json(Changed {
                    logs: changed.into_iter().collect(),
                    voters: voters.into_iter().collect(),
                }));
            }
            Ok(pending) => {
                let changing = pending.iter().filter(|(_, next)| !next.is_blocked());
                changed.extend(changing.map(|(log, _)| log.clone()));

                let steps = pending.into_iter().map(|log| send_step(&survey, log));
                join_all(steps).await
            }
        };

        if retry.is_expired() {
            return Err(ApiError::unavailable(format!(
                "the change is incomplete: {}; repeat the request to continue it",
                problems.join("; ")
            )));
        }

        retry.wait().await;
    }
}

/// A log that has not reached the goal.
type Pending = (String, Next);

enum Next {
    /// The log cannot be checked yet.
    Blocked,
    /// A step to send to the node that leads the log.
    Send { leader: String, step: Step },
    /// The log is a data log, which follows the shard log by itself.
    Follow,
}

impl Next {
    const fn is_blocked(&self) -> bool {
        matches!(self, Self::Blocked)
    }
}

/// Sends the step, and returns what to report if the log still differs at the deadline.
async fn send_step(survey: &Survey<'_>, (log, next): Pending) -> String {
    let (leader, step) = match next {
        Next::Send { leader, step } => (leader, step),
        Next::Blocked => {
            return format!("log {log:?} has no leader, or is in the middle of a change");
        }
        Next::Follow => {
            return format!("log {log:?} is waiting until all new voters have copied it");
        }
    };

    let peers = &survey.peers;
    match peers.call(&leader, Method::POST, "/peer/step", &step).await {
        Ok(()) => format!("log {log:?} has not confirmed it"),
        Err(error) => format!("log {log:?}: {}", error.message),
    }
}

/// Checks the goal against all `logs`, and returns those that have not reached it.
fn plan(
    survey: &Survey<'_>,
    logs: &BTreeMap<&str, LogStatus>,
    node: &str,
    goal: Goal,
    only: Option<&str>,
) -> Result<Vec<Pending>, ApiError> {
    check_logs(survey, logs, only)?;
    check_node(survey, logs, node, goal)?;

    let mut pending = Vec::new();
    for (&name, log) in logs {
        if only.is_some_and(|only| only != name) {
            continue;
        }

        check_quorum(survey, name, &log.members, "has no quorum")?;

        // Only a leader's view is known to be current.
        let Some(leader) = log.leader.clone().filter(|_| !log.is_reconfiguring) else {
            pending.push((name.to_owned(), Next::Blocked));
            continue;
        };

        let is_data_log = name == LogId::Events.name();
        let next = match goal {
            Goal::Voter if is_data_log => {
                (log.members.get(node) != Some(&Role::Voter)).then_some(Next::Follow)
            }
            Goal::Learner | Goal::Removed if is_data_log => {
                next_step(survey, name, log, node, Goal::Removed)?.map(|_| Next::Follow)
            }
            _ => next_step(survey, name, log, node, goal)?.map(|step| Next::Send { leader, step }),
        };

        if let Some(next) = next {
            pending.push((name.to_owned(), next));
        }
    }

    // A log that has not been checked could still refuse the goal, so none may change yet.
    if pending.iter().any(|(_, next)| next.is_blocked()) {
        pending.retain(|(_, next)| next.is_blocked());
    }

    Ok(pending)
}

fn check_logs(
    survey: &Survey<'_>,
    logs: &BTreeMap<&str, LogStatus>,
    only: Option<&str>,
) -> Result<(), ApiError> {
    let is_found = match only {
        Some(name) => logs.contains_key(name),
        None => !logs.is_empty(),
    };
    if is_found {
        return Ok(());
    }

    // `logs` has only the embedded logs, so any other log that has started is external.
    let mut started = survey.nodes.values().flat_map(|node| node.logs.keys());
    let is_external = started.any(|name| only.is_none_or(|only| only == name));
    Err(match only {
        _ if is_external => ApiError::refused(NOT_EMBEDDED),
        Some(name) => ApiError::not_found(format!("no running node has a log named {name:?}")),
        None => ApiError::unavailable("no log has started yet; the node's status has the reason"),
    })
}

fn check_node(
    survey: &Survey<'_>,
    logs: &BTreeMap<&str, LogStatus>,
    node: &str,
    goal: Goal,
) -> Result<(), ApiError> {
    let is_member = logs.values().any(|log| log.members.contains_key(node));
    let problem = match (goal, survey.nodes.get(node)) {
        (Goal::Removed, Some(_)) => "is running; drain it and stop it first",
        (Goal::Removed, None) => return Ok(()),
        (_, None) if !is_member => {
            return Err(ApiError::not_found(format!(
                "no member is named {node:?}; start the node first, and it joins as a learner"
            )));
        }
        (Goal::Voter | Goal::Leader, None) => "is down or does not respond; start it first",
        (Goal::Leader, Some(status)) if status.is_draining => "is drained; undo that first",
        _ => return Ok(()),
    };

    Err(ApiError::refused(format!("{node} {problem}")))
}

/// Fails unless a majority of the voters among `members` is running.
fn check_quorum(
    survey: &Survey<'_>,
    log: &str,
    members: &Members,
    problem: &str,
) -> Result<(), ApiError> {
    let voters = members.iter().filter(|(_, role)| **role == Role::Voter);
    let (running, down): (Vec<_>, Vec<_>) = voters
        .map(|(name, _)| name.as_str())
        .partition(|name| survey.runs(name, log));

    // Without members, the replica did not respond or has not joined, and the request waits.
    if running.len() > down.len() || members.is_empty() {
        return Ok(());
    }

    Err(ApiError::refused(format!(
        "log {log:?} {problem}: {} of {} voters are running; start {} first",
        running.len(),
        running.len() + down.len(),
        down.join(" or ")
    )))
}

fn next_step(
    survey: &Survey<'_>,
    name: &str,
    status: &LogStatus,
    node: &str,
    goal: Goal,
) -> Result<Option<Step>, ApiError> {
    let refuse = |problem| Err(ApiError::refused(format!("{node} {problem}")));

    let log = name.to_owned();
    let from = status.members.clone();
    let mut to = from.clone();
    match (goal, from.get(node)) {
        (Goal::Leader, _) if status.leader.as_deref() == Some(node) => return Ok(None),
        (Goal::Leader, Some(Role::Voter)) => {
            let to = node.to_owned();
            return Ok(Some(Step::TransferLeader { log, to }));
        }
        (Goal::Leader, _) => return refuse(format!("is not a voter of log {name:?}")),
        (Goal::Voter, None) => {
            return refuse(format!(
                "has not joined log {name:?}; a voter must open every log"
            ));
        }
        (Goal::Voter, Some(Role::Voter)) | (Goal::Learner, Some(Role::Learner)) | (_, None) => {
            return Ok(None);
        }
        (Goal::Voter, Some(_)) => to.insert(node.to_owned(), Role::Voter),
        (Goal::Learner, Some(_)) => to.insert(node.to_owned(), Role::Learner),
        (Goal::Removed, Some(_)) => to.remove(node),
    };

    if !to.values().any(|role| *role == Role::Voter) {
        return refuse(format!(
            "is the last voter of log {name:?}; add another one first"
        ));
    }

    check_quorum(survey, name, &to, "would lose its quorum")?;
    Ok(Some(Step::SetMembers { log, from, to }))
}

pub(super) async fn run_step(cluster: State<Cluster>, step: Json<Step>) -> ApiResult<()> {
    step.run(&cluster).await.map(Json)
}

impl Step {
    /// Runs the step on this node, which must be the leader of the log.
    pub(super) async fn run(&self, cluster: &Cluster) -> Result<(), ApiError> {
        let (Self::TransferLeader { log, .. } | Self::SetMembers { log, .. }) = self;
        let replica = cluster.registry().admin.replicas.lock().get(log).cloned();
        let replica = replica.ok_or_else(|| ApiError::unavailable("its leader has restarted"))?;
        let status = replica.status().await.map_err(ApiError::unavailable)?;

        let outdated = || ApiError::unavailable("its members have changed");
        let result = match self {
            Self::TransferLeader { to, .. } => {
                let (target, _) = status
                    .members
                    .members()
                    .find(|(member, _)| member.node.as_str() == to)
                    .ok_or_else(outdated)?;
                replica.transfer_leader(target.clone())
            }
            Self::SetMembers { from, .. } if *from != LogStatus::from_raft(&status).members => {
                return Err(outdated());
            }
            Self::SetMembers { to, .. } => {
                let members = status.members.members().filter_map(|(member, _)| {
                    let kind = match to.get(member.node.as_str())? {
                        Role::Voter => MemberKind::Voter,
                        Role::Staging => MemberKind::Staging,
                        Role::Learner => MemberKind::Learner,
                    };
                    Some((member.node.clone(), kind))
                });
                replica.set_members(members.collect())
            }
        };

        result.await.map_err(ApiError::unavailable)
    }
}
