//! An HTTP endpoint for inspecting a system (feature `axum`).

use std::time::Duration;

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use super::snapshot::ActorInfo;
use crate::system::System;

/// The maximum number of actors in a response. A system may have a million, far more than a page
/// can show.
const MAX_ACTORS: usize = 1_000;

/// The response body of `GET /actors`.
#[derive(Serialize)]
struct ActorsResponse {
    system: String,
    /// The total number of actors, including those omitted from `actors`.
    count: usize,
    actors: Vec<ActorRow>,
    /// The number of dead letters per reason. Reasons with a count of zero are omitted.
    dead_letters: Vec<(&'static str, u64)>,
}

#[derive(Serialize)]
struct ActorRow {
    path: String,
    tree_depth: usize,
    state: String,
    queued: usize,
    /// The mailbox capacity, or `None` if the mailbox is unbounded.
    capacity: Option<usize>,
    handled: u64,
    failed: u32,
    restarts: u32,
    shed: u64,
    busy_ms: f64,
    queue_wait_ms: Option<f64>,
    waits_for: Option<String>,
}

impl From<ActorInfo> for ActorRow {
    fn from(actor: ActorInfo) -> Self {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        Self {
            path: actor.path.to_string(),
            tree_depth: actor.tree_depth,
            state: format!("{:?}", actor.state).to_lowercase(),
            queued: actor.mailbox_len,
            capacity: Some(actor.mailbox_capacity).filter(|capacity| *capacity < usize::MAX),
            handled: actor.handled,
            failed: actor.failed,
            restarts: actor.restarts,
            shed: actor.shed,
            busy_ms: ms(actor.busy_time),
            queue_wait_ms: actor.queue_wait.map(ms),
            waits_for: actor.waits_for.map(|path| path.to_string()),
        }
    }
}

#[derive(Deserialize)]
struct ActorsQuery {
    max_depth: Option<usize>,
    max_children: Option<usize>,
}

impl System {
    /// Returns an axum router that serves the result of [`inspect`](Self::inspect) and the [dead
    /// letter counts](Self::dead_letter_counts) as JSON, for a dashboard or `curl`.
    ///
    /// `GET /actors` lists the first 1,000 actors, parents before their children. Two optional
    /// query parameters filter the list:
    ///
    /// - `?max_depth=2` omits actors more than 2 levels below the root.
    /// - `?max_children=30` lists only the first 30 children of each actor, which is useful when
    ///   there are many entities.
    ///
    /// Each request visits every actor, so poll at most every few seconds. The response reveals
    /// actor names, so mount the router where only authorized clients can reach it.
    ///
    /// ```
    /// # use greenroom::System;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let system = System::new("shop");
    /// let service = axum::Router::new().nest("/admin", system.routes());
    /// // axum::serve(listener, service).await?;
    /// # let _: axum::Router = service; Ok(()) }
    /// ```
    pub fn routes(&self) -> Router {
        let handler = async |State(system): State<Self>, Query(query): Query<ActorsQuery>| {
            Json(list_actors(&system, &query))
        };
        Router::new()
            .route("/actors", get(handler))
            .with_state(self.clone())
    }
}

fn list_actors(system: &System, query: &ActorsQuery) -> ActorsResponse {
    let (max_depth, max_children) = (
        query.max_depth.unwrap_or(usize::MAX),
        query.max_children.unwrap_or(usize::MAX),
    );
    // For each depth, the 1-based position of the current actor or its ancestor among its siblings.
    let mut sibling_counts = Vec::new();
    let mut is_included = |actor: &ActorInfo| {
        sibling_counts.resize(actor.tree_depth + 1, 0);
        sibling_counts[actor.tree_depth] += 1;
        // Check the ancestors too, so that omitting a parent omits its descendants.
        actor.tree_depth <= max_depth
            && sibling_counts
                .iter()
                .skip(1)
                .all(|position| *position <= max_children)
    };
    let actors = system.inspect().actors;
    let dead_letters = system.dead_letter_counts().by_reason().into_iter();
    ActorsResponse {
        system: system.name().to_owned(),
        count: actors.len(),
        actors: actors
            .into_iter()
            .filter(|actor| is_included(actor))
            .take(MAX_ACTORS)
            .map(ActorRow::from)
            .collect(),
        dead_letters: dead_letters.filter(|(_, count)| *count > 0).collect(),
    }
}
