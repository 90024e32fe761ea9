//! Lists all work that a restore has put in doubt, with the commands that decide it.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use futures::future::{join_all, try_join_all};
use greenroom_durable::backup::token_floor;
use greenroom_durable::saga::{ActiveSaga, SagaError, Sagas, SagasExt};
use greenroom_durable::{EntityRuntime, TaskInfo};
use greenroom_protocols::sharding::PauseReason;

use super::error::{ApiError, ApiResult};
use super::peers::Peers;
use super::responses::{InDoubtTransaction, InDoubtWork, Listing, MAX_LISTED};
use super::{parked, sagas, transactions};
use crate::cluster::Cluster;
use crate::components::ClusterExt;
use crate::error::ClusterError;

/// Enough to share writes, and far fewer than the sagas that a node keeps in memory.
const MAX_CONCURRENT_CLEARS: usize = 256;

/// The work of one source, or why that cannot be listed.
type Part = Result<Listing<InDoubtWork>, String>;

pub(super) async fn list(State(cluster): State<Cluster>) -> ApiResult<Listing<InDoubtWork>> {
    let mut parts = vec![list_transactions(&cluster).await];
    let mut warnings = Vec::new();
    let sharding = cluster.backend().sharding();
    let pause = sharding.and_then(|sharding| sharding.pause_reason());
    let is_paused = pause == Some(PauseReason::Restore);

    match cluster.entity_runtime().await {
        Ok(runtime) => {
            let (hosts, errors) = sagas::hosts(&Peers::of(&cluster).await).await;
            warnings = errors;

            let sagas = hosts
                .keys()
                .map(|name| list_sagas(&cluster, &runtime, name));
            parts.extend(join_all(sagas).await);
            parts.push(list_tasks(&runtime).await);
            if is_paused {
                parts.push(list_timers(&runtime).await);
            }
            #[cfg(any(feature = "postgres", feature = "testkit"))]
            parts.push(list_inbox_gap(&runtime).await);
        }
        // The backend has no store for entities, and so none of that work.
        Err(ClusterError::Config(_)) => {}
        Err(error) => return Err(ApiError::unavailable(error)),
    }

    let mut all = Listing::concat(parts, warnings);
    if is_paused {
        all.items.push(InDoubtWork {
            commands: vec!["greenroom tasks resume  # once the list is checked".to_owned()],
            ..work("pause", "", "timers, tasks and sagas are paused".to_owned())
        });
    }
    Ok(Json(all))
}

fn work(kind: &str, id: &str, details: String) -> InDoubtWork {
    InDoubtWork {
        kind: kind.to_owned(),
        id: id.to_owned(),
        details,
        idempotency_keys: Vec::new(),
        commands: Vec::new(),
    }
}

/// Lists the first of `items`, which are described as `what`.
fn limited(what: &str, items: impl Iterator<Item = InDoubtWork>) -> Listing<InDoubtWork> {
    let mut items: Vec<_> = items.take(MAX_LISTED + 1).collect();
    let mut warnings = Vec::new();
    if items.len() > MAX_LISTED {
        items.truncate(MAX_LISTED);
        warnings.push(format!("listing only {MAX_LISTED} of the {what}"));
    }

    Listing { items, warnings }
}

/// Returns a line that an operator can paste into a shell, although clients choose the IDs.
fn command(words: &str, arguments: &[&str], condition: &str) -> String {
    let quote = |argument: &&str| {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-./@_".contains(letter);
        if argument.chars().all(is_plain) {
            (*argument).to_owned()
        } else {
            format!("'{}'", argument.replace('\'', r"'\''"))
        }
    };

    let looks_like_option = arguments.iter().any(|argument| argument.starts_with('-'));
    let separator = if looks_like_option { " -- " } else { " " };
    let arguments: Vec<_> = arguments.iter().map(quote).collect();
    let arguments = arguments.join(" ");
    format!("greenroom {words}{separator}{arguments}  # {condition}")
}

async fn list_tasks(runtime: &EntityRuntime) -> Part {
    let tasks = runtime.tasks_in_doubt(MAX_LISTED + 1).await;
    let tasks = tasks.map_err(|error| format!("cannot list the tasks: {error}"))?;
    Ok(limited("tasks", tasks.into_iter().map(describe_task)))
}

fn describe_task(task: TaskInfo) -> InDoubtWork {
    let mut details = format!("{} runs again with the same key", task.kind);
    if let Some(error) = &task.error {
        details = format!("{details}; it failed {} times: {error}", task.attempts);
    }

    let condition = "if it must not run again";
    InDoubtWork {
        idempotency_keys: vec![task.idempotency_key],
        commands: vec![command("tasks cancel", &[&task.id], condition)],
        ..work("task", &task.id, details)
    }
}

/// Lists the timers that fire when the work is resumed. One may undo what the restore has lost.
async fn list_timers(runtime: &EntityRuntime) -> Part {
    let timers = runtime.due_timers(MAX_LISTED + 1).await;
    let timers = timers.map_err(|error| format!("cannot list the timers: {error}"))?;

    let describe = |[entity_type, key, name]: [String; 3]| {
        let details = format!("{name:?} is due, and fires when the work is resumed");
        let condition = "to see whether it lacks a command that would cancel the timer";
        InDoubtWork {
            commands: vec![command("entity show", &[&entity_type, &key], condition)],
            ..work("timer", &format!("{entity_type}/{key}"), details)
        }
    };
    Ok(limited("timers", timers.into_iter().map(describe)))
}

/// Returns a handle that is good for all requests that decode nothing.
fn saga_client(runtime: &EntityRuntime, name: &str) -> Sagas<()> {
    Sagas::client(runtime, name)
}

/// Returns those of `sagas` that are in doubt, by ID.
async fn sagas_in_doubt(sagas: &Sagas<()>) -> Result<BTreeMap<String, ActiveSaga>, SagaError> {
    // In this order, a saga that begins to wait meanwhile is in at least one list.
    let running = sagas.in_flight().await?;
    let waiting = sagas.waiting("", usize::MAX).await?;

    let unfinished = running.into_iter().chain(waiting);
    let in_doubt = unfinished.filter(|saga| saga.is_in_doubt);
    Ok(in_doubt.map(|saga| (saga.id.clone(), saga)).collect())
}

async fn list_sagas(cluster: &Cluster, runtime: &EntityRuntime, name: &str) -> Part {
    let listed = sagas_in_doubt(&saga_client(runtime, name)).await;
    let listed = listed.map_err(|error| format!("cannot list the sagas {name:?}: {error}"))?;

    let describe = |saga| describe_saga(cluster, name, saga);
    let items = listed.into_values().map(describe);
    Ok(limited(&format!("sagas {name:?}"), items))
}

/// Clears the doubt of all sagas, and returns their number. An import pauses like a restore, even
/// if the old cluster has done nothing since the export.
pub(super) async fn clear_sagas(State(cluster): State<Cluster>) -> ApiResult<usize> {
    let runtime = parked::runtime(&cluster).await?;
    let (hosts, errors) = sagas::hosts(&Peers::of(&cluster).await).await;
    if !errors.is_empty() {
        return Err(ApiError::unavailable(errors.join("; ")));
    }

    let mut count = 0;
    for name in hosts.keys() {
        let sagas = saga_client(&runtime, name);
        let listed = sagas_in_doubt(&sagas).await;
        let mut ids: Vec<_> = listed.map_err(ApiError::unavailable)?.into_keys().collect();
        count += ids.len();

        while !ids.is_empty() {
            let batch = ids.split_off(ids.len().saturating_sub(MAX_CONCURRENT_CLEARS));
            let mut clears = Vec::new();
            for id in batch {
                clears.push(sagas.clear_doubt(id));
            }
            try_join_all(clears).await.map_err(ApiError::unavailable)?;
        }
    }

    Ok(Json(count))
}

fn describe_saga(cluster: &Cluster, name: &str, saga: ActiveSaga) -> InDoubtWork {
    let (_, details) = sagas::describe_state(&saga, cluster.system().wall_time());
    let id = &*saga.id;

    let commands = vec![
        command(
            "sagas force-finish",
            &[name, id, "completed"],
            "if all its steps are done",
        ),
        command(
            "sagas clear-doubt",
            &[name, id],
            "if it has got no further than this",
        ),
        command(
            "sagas cancel",
            &[name, id],
            "if it was compensated, or must be",
        ),
    ];
    InDoubtWork {
        commands,
        idempotency_keys: saga.idempotency_keys,
        ..work("saga", &format!("{name}/{id}"), details)
    }
}

async fn list_transactions(cluster: &Cluster) -> Part {
    let listed = transactions::list(State(cluster.clone())).await;
    let Json(listed) = listed.map_err(|error| error.message)?;

    // The others have a coordinator that knows their decisions.
    let first_epoch = token_floor(cluster.0.config.cluster_id);
    let mut by_id = BTreeMap::<_, Vec<_>>::new();
    for branch in listed.items {
        let id = transactions::parse_id(&branch.id).map_err(|error| error.message)?;
        if id.epoch < first_epoch {
            by_id.entry(id).or_default().push(branch);
        }
    }

    let items = by_id.values().map(Vec::as_slice).map(describe_transaction);
    Ok(Listing {
        items: items.collect(),
        warnings: listed.warnings,
    })
}

/// Describes a transaction by its `branches` that are in doubt, of which there is at least one.
fn describe_transaction(branches: &[InDoubtTransaction]) -> InDoubtWork {
    let first = &branches[0];
    let mut facts = Vec::new();
    for branch in branches {
        let mut fact = format!("prepared at {}", branch.participant);
        if !branch.locks.is_empty() {
            fact = format!("{fact}, where it locks {}", branch.locks.join(", "));
        }
        facts.push(fact);
    }

    let is_prepared = |name| branches.iter().any(|branch| branch.participant == name);
    for other in &first.other_participants {
        if !is_prepared(other.as_str()) {
            facts.push(format!("no word from {other}"));
        }
    }

    let resolve = |words, decision, condition| command(words, &[&first.id, decision], condition);
    let commands = if first.recorded.is_some() {
        // Only a commit is final across a restore.
        vec![resolve("transactions resolve", "commit", "as recorded")]
    } else {
        let force = "transactions resolve --force";
        vec![
            resolve(force, "commit", "if each has prepared or committed it"),
            resolve(force, "abort", "if none has committed it"),
        ]
    };
    InDoubtWork {
        commands,
        ..work("transaction", &first.id, facts.join("; "))
    }
}

#[cfg(any(feature = "postgres", feature = "testkit"))]
async fn list_inbox_gap(runtime: &EntityRuntime) -> Part {
    let gap = runtime.inbox_gap().await;
    let gap = gap.map_err(|error| format!("cannot check the inbox: {error}"))?;

    // The text ends with the SQL statement that accepts the gap.
    let items = gap.into_iter().map(|gap| work("inbox", "", gap));
    Ok(limited("gaps", items))
}
