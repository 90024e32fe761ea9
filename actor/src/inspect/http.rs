//! What a system does, over HTTP (feature `axum`).

use std::time::Duration;

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use super::snapshot::ActorInfo;
use crate::system::System;

/// A page shows no more, and a system may have a million.
const MAX_ACTORS: usize = 1_000;

/// What a page is told.
#[derive(Serialize)]
struct ActorsResponse {
    system: String,
    /// How many actors there are in all.
    count: usize,
    actors: Vec<ActorRow>,
    /// How many messages were lost, by the reasons that there were.
    dead_letters: Vec<(&'static str, u64)>,
}

#[derive(Serialize)]
struct ActorRow {
    path: String,
    tree_depth: usize,
    state: String,
    queued: usize,
    /// Unless its mailbox has no bound.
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
    /// What [`inspect`](Self::inspect) shows, and how many [dead letters](Self::dead_letter_counts)
    /// there were, as JSON: for a page, or for people with `curl`. It looks at all actors each
    /// time, so ask every few seconds and not more. Merge it into the routes of your service, where
    /// those alone reach it who may know what your actors are called.
    ///
    /// `GET /actors` has the first thousand actors, parents before their children. With
    /// `GET /actors?max_depth=2` those are left out that stand further below the root, and with
    /// `GET /actors?max_children=30` all but the first thirty children of each: entities are many.
    ///
    /// ```
    /// # use greenroom::System;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let system = System::new("shop");
    /// let service = axum::Router::new().nest("/inside", system.routes());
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
    // At each level, how many siblings there were so far, this one too.
    let mut sibling_counts = Vec::new();
    let mut is_included = |actor: &ActorInfo| {
        sibling_counts.resize(actor.tree_depth + 1, 0);
        sibling_counts[actor.tree_depth] += 1;
        // A parent that is left out takes its children with it.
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
