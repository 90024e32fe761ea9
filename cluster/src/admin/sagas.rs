//! Lists, explains and controls sagas, through any node that has started them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::SystemTime;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::Method;
use futures::future::join_all;
use greenroom_durable::saga::{
    ActiveSaga, AnySagas, HistoryEvent, HistoryEventKind, SagaError, SagaOutcome, SagaState,
    WaitingStep,
};
use serde::{Deserialize, Serialize};

use super::error::{ApiError, ApiResult};
use super::peers::Peers;
use super::responses::{
    Listing, MAX_LISTED, SagaTimeline, TimelineEvent, UnfinishedSaga, unix_millis,
};
use crate::cluster::Cluster;
use crate::components::ClusterExt;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Resume,
    Cancel,
    #[serde(rename = "clear-doubt")]
    ClearDoubt,
    /// Finishes the saga as completed, without running anything.
    Completed,
    /// Finishes the saga as compensated, without running anything.
    Compensated,
    Erase,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Command {
    id: String,
    action: Action,
}

#[derive(Deserialize)]
pub(super) struct Selection {
    id: String,
}

/// Maps each saga name to one node that has started it. Also returns the errors of other nodes.
pub(super) async fn hosts(peers: &Peers<'_>) -> (BTreeMap<String, String>, Vec<String>) {
    let (nodes, warnings) = peers.query_all::<Vec<String>>("/peer/sagas").await;
    let mut hosts = BTreeMap::new();
    for (node, names) in nodes {
        hosts.extend(names.into_iter().map(|name| (name, node.clone())));
    }

    (hosts, warnings)
}

async fn host_of(peers: &Peers<'_>, name: &str) -> Result<String, ApiError> {
    let (mut hosts, _) = hosts(peers).await;
    hosts.remove(name).ok_or_else(|| {
        ApiError::not_found(format!(
            "no running node has started sagas named {name:?}; the steps of a choreography are \
             tasks, so see `greenroom tasks list` for those"
        ))
    })
}

fn local(cluster: &Cluster, name: &str) -> Result<AnySagas, ApiError> {
    let sagas = cluster.all_sagas().remove(name);
    sagas.ok_or_else(|| ApiError::unavailable("the node has restarted; repeat the request"))
}

pub(super) async fn names_local(State(cluster): State<Cluster>) -> Json<Vec<String>> {
    Json(cluster.all_sagas().into_keys().collect())
}

pub(super) async fn list(State(cluster): State<Cluster>) -> Json<Listing<UnfinishedSaga>> {
    let peers = &Peers::of(&cluster).await;
    let (hosts, warnings) = hosts(peers).await;

    let listings = hosts.into_iter().map(|(name, node)| async move {
        let uri = format!("/peer/sagas/{name}");
        peers
            .call::<Listing<_>>(&node, Method::GET, &uri, &())
            .await
            .map_err(|error| format!("cannot list the sagas {name:?}: {}", error.message))
    });

    Json(Listing::concat(join_all(listings).await, warnings))
}

pub(super) async fn list_local(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
) -> ApiResult<Listing<UnfinishedSaga>> {
    let sagas = local(&cluster, &name)?;
    let mut all = sagas.in_flight().await.map_err(ApiError::unavailable)?;

    // Those that need an operator come first, so that the limit does not hide them.
    all.sort_by_key(|saga| {
        let is_stuck = !saga.failed_compensations.is_empty() || saga.suspended.is_some();
        let needs_operator = is_stuck || saga.is_in_doubt;
        let is_failing = !saga.failing.is_empty();
        Reverse((needs_operator, is_failing))
    });

    // Asking for one more than the limit shows whether the listing is complete.
    let waiting = sagas.waiting("", (MAX_LISTED + 1).saturating_sub(all.len()));
    all.extend(waiting.await.map_err(ApiError::unavailable)?);

    let mut warnings = Vec::new();
    if all.len() > MAX_LISTED {
        warnings.push(format!("listing only {MAX_LISTED} of the sagas {name:?}"));
    }

    let now = cluster.system().wall_time();
    let items = all
        .into_iter()
        .take(MAX_LISTED)
        .map(|saga| {
            let (state, details) = describe_state(&saga, now);
            UnfinishedSaga {
                name: name.clone(),
                id: saga.id,
                state: state.to_owned(),
                details,
                failed_compensations: saga.failed_compensations,
                suspended: saga.suspended,
                waiting: saga.waiting,
                failing: saga.failing,
            }
        })
        .collect();

    Ok(Json(Listing { items, warnings }))
}

/// Rounds to the nearest, because the recorded times of a wait can be off by a few milliseconds.
fn seconds_between(from: SystemTime, until: SystemTime) -> u128 {
    let duration = until.duration_since(from).unwrap_or_default();
    (duration.as_millis() + 500) / 1_000
}

/// Quotes `step`, because a name such as "paid" would otherwise read as something that happened.
fn describe_step(step: &str, what: &str) -> String {
    format!("step {step:?} {what}")
}

fn describe_wait(WaitingStep { step, until, .. }: &WaitingStep, from: SystemTime) -> String {
    let seconds = seconds_between(from, *until);
    describe_step(step, &format!("waits for up to {seconds} s"))
}

pub(super) fn describe_state(saga: &ActiveSaga, now: SystemTime) -> (&'static str, String) {
    if let Some(reason) = &saga.suspended {
        return ("suspended", reason.clone());
    }

    let stuck = saga
        .failed_compensations
        .iter()
        .map(|step| describe_step(step, "cannot be compensated"));
    let failing = saga.failing.iter().map(|failed| {
        let what = format!("failed {} times: {}", failed.attempts, failed.error);
        describe_step(&failed.step, &what)
    });
    let waiting = saga.waiting.iter().map(|wait| {
        if saga.is_in_doubt && wait.until <= now {
            describe_step(&wait.step, "is overdue")
        } else {
            describe_wait(wait, now)
        }
    });
    let details: Vec<_> = stuck.chain(failing).chain(waiting).collect();

    let state = if !saga.failed_compensations.is_empty() {
        "stuck"
    } else if saga.is_in_doubt {
        "in doubt"
    } else if saga.is_compensating {
        "compensating"
    } else if !saga.failing.is_empty() {
        "retrying"
    } else if !saga.waiting.is_empty() {
        "waiting"
    } else {
        "running"
    };

    (state, details.join("; "))
}

const fn describe_outcome(outcome: SagaOutcome) -> &'static str {
    match outcome {
        SagaOutcome::Completed => "completed",
        SagaOutcome::Compensated => "compensated",
    }
}

fn describe_event(event: HistoryEvent) -> TimelineEvent {
    use HistoryEventKind as Kind;

    let text = match event.kind {
        Kind::StepStarted(step) => describe_step(&step, "started"),
        Kind::StepCompleted(step) => describe_step(&step, "completed"),
        Kind::StepCompensated(step) => describe_step(&step, "was refused or compensated"),
        Kind::WaitStarted(wait) => describe_wait(&wait, event.timestamp),
        Kind::Signaled(step) => describe_step(&step, "received its signal"),
        Kind::WaitElapsed(step) => describe_step(&step, "reached the end of its wait"),
        Kind::AbortRequested(reason) => format!("aborted: {reason}"),
        Kind::CompensationStarted => "compensation started".to_owned(),
        Kind::Finished(outcome) => format!("saga {}", describe_outcome(outcome)),
        Kind::DoubtCleared => "an operator cleared the doubt".to_owned(),
        other => format!("{other:?}"),
    };

    let time_ms = unix_millis(event.timestamp);
    TimelineEvent { time_ms, text }
}

pub(super) async fn timeline(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
    Query(Selection { id }): Query<Selection>,
) -> ApiResult<SagaTimeline> {
    let peers = Peers::of(&cluster).await;
    let node = host_of(&peers, &name).await?;
    let uri = format!("/peer/sagas/{name}/timeline");
    peers.call(&node, Method::GET, &uri, &id).await.map(Json)
}

pub(super) async fn timeline_local(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
    Json(id): Json<String>,
) -> ApiResult<SagaTimeline> {
    let sagas = local(&cluster, &name)?;
    let failed = |error| match error {
        SagaError::Input(error) => ApiError::not_found(error),
        error => ApiError::unavailable(error),
    };

    let (state, details) = match sagas.status(&id).await.map_err(failed)? {
        Some(SagaState::Active(saga)) => describe_state(&saga, cluster.system().wall_time()),
        Some(SagaState::Finished(outcome)) => (describe_outcome(outcome), String::new()),
        None => return Err(ApiError::not_found(SagaError::NotFound(id))),
    };

    let events = sagas
        .history(&id)
        .await
        .map_err(failed)?
        .unwrap_or_default();

    Ok(Json(SagaTimeline {
        state: state.to_owned(),
        details,
        events: events.into_iter().map(describe_event).collect(),
    }))
}

pub(super) async fn control(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
    Query(command): Query<Command>,
) -> ApiResult<()> {
    let peers = Peers::of(&cluster).await;
    let node = host_of(&peers, &name).await?;
    let uri = format!("/peer/sagas/{name}");
    let result = peers.call(&node, Method::POST, &uri, &command).await;
    result.map(Json)
}

pub(super) async fn control_local(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
    Json(Command { id, action }): Json<Command>,
) -> ApiResult<()> {
    let sagas = local(&cluster, &name)?;
    let result = match action {
        Action::Erase => return erase(&sagas, &name, &id).await,
        Action::Resume => sagas.resume(&id).await,
        Action::Cancel => sagas.cancel(&id).await,
        Action::ClearDoubt => sagas.clear_doubt(&id).await,
        Action::Completed => sagas.force_finish(&id, SagaOutcome::Completed).await,
        Action::Compensated => sagas.force_finish(&id, SagaOutcome::Compensated).await,
    };

    match result {
        Ok(true) => Ok(Json(())),
        Ok(false) => Err(ApiError::not_found(format!(
            "saga {id:?} of {name:?} does not exist, has finished, or can no longer be cancelled"
        ))),
        Err(error @ (SagaError::Suspended { .. } | SagaError::RestoredStep(_))) => {
            Err(ApiError::refused(error))
        }
        Err(error) => Err(ApiError::unavailable(error)),
    }
}

async fn erase(sagas: &AnySagas, name: &str, id: &str) -> ApiResult<()> {
    match sagas.erase_data(id).await {
        Ok(true) => Ok(Json(())),
        Ok(false) => Err(ApiError::not_found(format!(
            "saga {id:?} of {name:?} does not exist, or has not finished"
        ))),
        Err(error @ SagaError::Suspended { .. }) => Err(ApiError::refused(error)),
        Err(error) => Err(ApiError::unavailable(error)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn events_mark_the_step_as_a_name() {
        use HistoryEventKind as Kind;

        let paid = || "paid".to_owned();
        let wait = json!({ "step": paid(), "until": UNIX_EPOCH + Duration::from_secs(895) });
        for kind in [
            Kind::StepStarted(paid()),
            Kind::StepCompleted(paid()),
            Kind::StepCompensated(paid()),
            Kind::WaitStarted(from_value(wait).unwrap()),
            Kind::Signaled(paid()),
            Kind::WaitElapsed(paid()),
        ] {
            let event = from_value(json!({ "timestamp": UNIX_EPOCH, "kind": kind })).unwrap();
            let text = describe_event(event).text;
            assert!(text.starts_with("step \"paid\" "), "{text}");
        }
    }

    #[test]
    fn wait_that_is_recorded_late_shows_its_whole_timeout() {
        let until = UNIX_EPOCH + Duration::from_secs(900);
        for (millis, expected) in [(0, 900), (1, 900), (999, 899), (901_000, 0)] {
            let from = UNIX_EPOCH + Duration::from_millis(millis);
            assert_eq!(seconds_between(from, until), expected);
        }
    }
}
