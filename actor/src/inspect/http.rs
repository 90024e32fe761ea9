//! An HTTP endpoint for inspecting a system (feature `axum`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::extract::Query;
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use super::snapshot::{ActorInfo, Snapshot};
use crate::id::ActorPath;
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
    /// The paths of the actors in each cycle of asks.
    cycles: Vec<Vec<String>>,
    /// The number of dead letters per reason. Reasons with a count of zero are omitted.
    dead_letters: Vec<(&'static str, u64)>,
}

#[derive(Serialize)]
struct ActorRow {
    id: u64,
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
    is_handling: bool,
    waits_for: Option<String>,
    /// A name from the program's source, so it needs no token.
    handler: Option<&'static str>,
    handler_age_ms: Option<f64>,
    is_internal: bool,
}

impl ActorRow {
    fn new(actor: &ActorInfo, paths: &Paths<'_>) -> Self {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        Self {
            id: actor.id.as_u64(),
            path: paths.show(&actor.path),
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
            is_handling: actor.is_handling,
            waits_for: actor.waits_for.as_ref().map(|path| paths.show(path)),
            handler: actor.handler,
            handler_age_ms: actor.handler_age.map(ms),
            is_internal: actor.is_internal,
        }
    }
}

/// Whether a response shows the names of actors, which include the keys of keyed actors.
///
/// A literal cannot be told from a name with a user's data in it, so all are treated alike.
#[derive(Clone, Copy)]
enum Names {
    Shown,
    Hidden,
}

/// The way in which a response shows paths.
enum Paths<'a> {
    WithNames,
    /// Maps the paths that the response needs to their form without names.
    WithoutNames(BTreeMap<&'a str, String>),
}

impl<'a> Paths<'a> {
    /// Replaces each name, for those actors whose paths are `needed`.
    fn without_names(snapshot: &'a Snapshot, needed: &BTreeSet<&str>) -> Self {
        let mut paths = BTreeMap::new();
        let mut ancestors = Vec::<&ActorInfo>::new();
        for actor in &snapshot.actors {
            ancestors.truncate(actor.tree_depth);
            ancestors.push(actor);

            if needed.contains(actor.path.as_str()) {
                let segments = ancestors.iter().copied().map(anonymous_segment);
                paths.insert(actor.path.as_str(), segments.collect());
            }
        }

        Self::WithoutNames(paths)
    }

    fn show(&self, path: &ActorPath) -> String {
        match self {
            Self::WithNames => path.to_string(),
            Self::WithoutNames(paths) => match paths.get(path.as_str()) {
                Some(path) => path.clone(),
                // The path of an actor that is not in the snapshot has names too.
                None => "(not on this node)".to_owned(),
            },
        }
    }
}

/// Returns the last segment of the path of `actor` without its name, such as `/CartMsg#7`.
fn anonymous_segment(actor: &ActorInfo) -> String {
    // The root has the same name in every system.
    if actor.tree_depth == 0 {
        return actor.path.to_string();
    }

    // `shop::Envelope<shop::CartMsg>` becomes `Envelope<CartMsg>`.
    let is_delimiter = |character| "<(,[& ".contains(character);
    let paths = actor.message_type.split_inclusive(is_delimiter);
    let message_type: String = paths.filter_map(|path| path.rsplit("::").next()).collect();

    format!("/{message_type}{}", actor.id)
}

#[derive(Deserialize)]
struct ActorsQuery {
    max_depth: Option<usize>,
    max_children: Option<usize>,
}

#[cfg(feature = "axum")]
impl System {
    /// Returns an axum router that serves the result of [`inspect`](Self::inspect) and the [dead
    /// letter counts](Self::dead_letter_counts) as JSON, for a dashboard or `curl`.
    ///
    /// `GET /actors` lists the first 1,000 actors: parents before their children, and yours before
    /// [Greenroom's own](ActorInfo::is_internal). Two optional query parameters filter the list:
    ///
    /// - `?max_depth=2` omits actors more than 2 levels below the root.
    /// - `?max_children=30` lists only 30 children of each actor, which is useful when there are
    ///   many keyed actors. It prefers those whose handler has run for the most seconds, that wait
    ///   for a reply, have queued messages, are handling one, are yours, have restarted, or have
    ///   handled the most, in that order.
    ///
    /// It has no authentication, and a name or a key can contain a user's data. Each actor is
    /// therefore shown as its message type and its ID, as in `/user/CartMsg#7`, and its handler
    /// by the name that [`Actor::describe`](crate::Actor::describe) returns. Each request visits
    /// every actor, so poll at most every few seconds.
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
        self.actor_routes(Names::Hidden)
    }

    /// Like [`routes`](Self::routes), but shows the names and keys of actors. Mount it only behind
    /// your own authentication.
    pub fn routes_with_keys(&self) -> Router {
        self.actor_routes(Names::Shown)
    }

    fn actor_routes(&self, names: Names) -> Router {
        let system = self.clone();
        let list = async move |Query(query)| Json(list_actors(&system, &query, names));
        Router::new().route("/actors", get(list))
    }
}

impl ActorsQuery {
    fn select<'a>(&self, snapshot: &'a Snapshot) -> Vec<&'a ActorInfo> {
        let max_depth = self.max_depth.unwrap_or(usize::MAX);
        let max_children = self.max_children.unwrap_or(usize::MAX);

        let mut ancestors = Vec::new();
        let mut children = BTreeMap::<_, Vec<_>>::new();
        for (index, actor) in snapshot.actors.iter().enumerate() {
            ancestors.truncate(actor.tree_depth);
            if actor.tree_depth <= max_depth
                && let Some(parent) = ancestors.last()
            {
                children.entry(*parent).or_default().push(index);
            }
            ancestors.push(index);
        }

        let mut listed = Vec::new();
        // The root is the first actor of a snapshot.
        let mut stack = vec![0];
        while listed.len() < MAX_ACTORS
            && let Some(parent) = stack.pop()
        {
            listed.push(&snapshot.actors[parent]);

            let mut children = children.remove(&parent).unwrap_or_default();
            if children.len() > max_children {
                let order = |index: &usize| (Reverse(interest(&snapshot.actors[*index])), *index);
                children.select_nth_unstable_by_key(max_children, order);
                children.truncate(max_children);
            }

            children.sort_unstable_by_key(|index| (snapshot.actors[*index].is_internal, *index));
            stack.extend(children.into_iter().rev());
        }

        listed
    }
}

/// Ranks an actor by how likely it is to explain a stuck request.
fn interest(actor: &ActorInfo) -> impl Ord + use<> {
    // In whole seconds, so that a handler that just happens to be running outranks nothing.
    let stuck_for = actor.handler_age.unwrap_or_default().as_secs();
    let waits = actor.waits_for.is_some();
    (
        stuck_for,
        waits,
        actor.mailbox_len,
        actor.is_handling,
        !actor.is_internal,
        actor.restarts,
        actor.handled,
    )
}

fn list_actors(system: &System, query: &ActorsQuery, names: Names) -> ActorsResponse {
    let snapshot = system.inspect();
    let actors = query.select(&snapshot);
    let mut cycles = snapshot.ask_cycles();
    cycles.truncate(MAX_ACTORS);

    let paths = match names {
        Names::Shown => Paths::WithNames,
        Names::Hidden => {
            let needed = actors
                .iter()
                .chain(cycles.iter().flatten())
                .flat_map(|actor| actor.waits_for.iter().chain([&actor.path]))
                .map(ActorPath::as_str)
                .collect();
            Paths::without_names(&snapshot, &needed)
        }
    };

    let show =
        |cycle: &Vec<&ActorInfo>| cycle.iter().map(|actor| paths.show(&actor.path)).collect();
    let dead_letters = system.dead_letter_counts().by_reason().into_iter();

    ActorsResponse {
        system: system.name().to_owned(),
        count: snapshot.actors.len(),
        actors: actors
            .iter()
            .map(|actor| ActorRow::new(actor, &paths))
            .collect(),
        cycles: cycles.iter().map(show).collect(),
        dead_letters: dead_letters.filter(|(_, count)| *count > 0).collect(),
    }
}

#[cfg(all(test, not(greenroom_loom)))]
mod tests {
    use greenroom_support::golden::{Result, check, compare_json};

    use super::{ActorRow, ActorsResponse};

    /// The response has no decoder, so this builds the recorded value.
    fn compare(recorded: &str) -> Result<String> {
        let actor = ActorRow {
            id: 1,
            path: "/user/a".to_owned(),
            tree_depth: 2,
            state: "running".to_owned(),
            queued: 3,
            capacity: Some(4),
            handled: 5,
            failed: 6,
            restarts: 7,
            shed: 8,
            busy_ms: 9.5,
            queue_wait_ms: Some(10.5),
            is_handling: true,
            waits_for: Some("/user/b".to_owned()),
            handler: Some("Save"),
            handler_age_ms: Some(13.5),
            is_internal: true,
        };

        let response = ActorsResponse {
            system: "shop".to_owned(),
            count: 11,
            actors: vec![actor],
            cycles: vec![vec!["/user/c".to_owned()]],
            dead_letters: vec![("stopped", 12)],
        };
        compare_json(recorded, &serde_json::to_vec(&response)?)
    }

    #[test]
    fn responses_match_their_fixture() {
        check("admin-v1.actors", &[("actors", compare)]);
    }
}
