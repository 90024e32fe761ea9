//! The routes of the admin API. A route that changes something or exports the data must not use
//! `GET`, which is the only method that a read-only API serves.

use axum::Router;
use axum::routing::{any, delete, get, post, put};

use super::error::ApiError;
use super::{
    backup, drain, entities, in_doubt, parked, peers, projections, reconfigure, sagas, status,
    tasks, timers, transactions, verify,
};
use crate::cluster::Cluster;

/// Returns the routes below `/v1` that the dashboard also serves.
pub(super) fn queries() -> Router<Cluster> {
    Router::new()
        .route("/history", get(entities::history))
        .route("/tasks", get(tasks::list))
        .route("/parked", get(parked::list))
        .route("/projections", get(projections::list))
        .route("/sagas", get(sagas::list))
        .route("/sagas/{name}", get(sagas::timeline))
}

/// Returns the routes that `admin.listen` serves.
pub(super) fn for_clients(cluster: &Cluster) -> Router {
    let routes = Router::new()
        .route("/v1/nodes/{node}/{*path}", any(peers::forward))
        .route("/v1/backup/replicated", post(backup::replicated))
        .route("/v1/backup/local", post(backup::local))
        .route("/v1/members", get(status::members))
        .route("/v1/members/{node}", delete(reconfigure::remove_member))
        .route(
            "/v1/voters/{node}",
            put(reconfigure::add_voter).delete(reconfigure::remove_voter),
        )
        .route("/v1/leader/{node}", put(reconfigure::transfer_leader))
        .nest("/v1", queries())
        .route("/v1/entity", get(entities::show).delete(entities::delete))
        .route("/v1/entity/rebuild", post(entities::rebuild))
        .route("/v1/parked", post(parked::control))
        .route("/v1/parked/outcome", get(parked::outcome))
        .route("/v1/tasks", post(tasks::control))
        .route("/v1/timers", delete(timers::cancel))
        .route("/v1/pause", put(tasks::pause).delete(tasks::resume))
        .route("/v1/projections", post(projections::control))
        .route("/v1/sagas/{name}", post(sagas::control))
        .route("/v1/in-doubt", get(in_doubt::list))
        .route("/v1/in-doubt/sagas", delete(in_doubt::clear_sagas))
        .route("/v1/transactions", get(transactions::list))
        .route("/v1/transactions/resolve", post(transactions::resolve));

    with_node_routes(routes, cluster)
}

/// Returns the routes that other nodes can call. Clients cannot reach those outside of `/v1`.
pub(super) fn for_peers(cluster: &Cluster) -> Router {
    let routes = Router::new()
        .route("/peer/step", post(reconfigure::run_step))
        .route("/peer/sagas", get(sagas::names_local))
        .route(
            "/peer/sagas/{name}",
            get(sagas::list_local).post(sagas::control_local),
        )
        .route("/peer/sagas/{name}/timeline", get(sagas::timeline_local))
        .route(
            "/peer/transactions",
            get(transactions::list_local).post(transactions::resolve_local),
        );

    with_node_routes(routes, cluster)
}

/// Adds the routes that concern one node, which are also served under `/v1/nodes/{node}`.
fn with_node_routes(routes: Router<Cluster>, cluster: &Cluster) -> Router {
    let unknown = "unknown admin route; use the same release of the command as of the node";
    routes
        .route("/v1/status", get(status::status))
        .route("/v1/drain", put(drain::start).delete(drain::undo))
        .route("/v1/verification", get(verify::results).post(verify::start))
        .with_state(cluster.clone())
        .nest("/v1", cluster.system().routes_with_keys())
        .fallback(async move || ApiError::not_found(unknown))
}
