//! The GraphQL adapter.

use std::collections::HashMap;

use async_graphql::{
    Context, EmptySubscription, ErrorExtensions, Object, Result, ResultExt, Schema,
};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use greenroom::resilience::Deadline;
use greenroom::{AskError, Outcome};
use tokio::sync::Mutex;

use crate::inventory::{Error, Inventory, Stock};

// A request takes one permit of the admission pipeline, however much it asks for, so its size must
// be limited. All limits leave room for the introspection query that GraphQL tools send.

/// The maximum nesting of fields.
const MAX_DEPTH: usize = 16;
/// The maximum number of fields, where a field that asks an actor counts as `ASK_COMPLEXITY`.
const MAX_COMPLEXITY: usize = 500;
/// Allows fewer than 20 asks per request.
const ASK_COMPLEXITY: usize = 25;
/// The maximum number of `{` and `[` in a query, which bounds the recursion of the parser.
const MAX_BRACKETS: usize = 64;
/// The maximum number of `...` in a query, which bounds the expansion of fragments.
const MAX_SPREADS: usize = 16;

type InventorySchema = Schema<Query, Mutation, EmptySubscription>;

pub fn routes(inventory: Inventory) -> Router {
    let query = Query(inventory.clone());
    let mutation = Mutation(inventory);
    let schema = Schema::build(query, mutation, EmptySubscription)
        .limit_depth(MAX_DEPTH)
        .limit_complexity(MAX_COMPLEXITY)
        .finish();
    Router::new().route("/graphql", post(execute).with_state(schema))
}

async fn execute(
    schema: State<InventorySchema>,
    Json(request): Json<async_graphql::Request>,
) -> Response {
    // The schema checks its own limits only after it has parsed the query and followed fragments.
    let brackets = request.query.matches(['{', '[']).count();
    let spreads = request.query.matches("...").count();
    if brackets > MAX_BRACKETS || spreads > MAX_SPREADS {
        let message = format!("query exceeds {MAX_BRACKETS} brackets or {MAX_SPREADS} spreads");
        return (StatusCode::BAD_REQUEST, message).into_response();
    }

    let response = schema.execute(request.data(Reservations::default())).await;

    // An error in a field is never a 503, because other fields may have had an effect.
    let is_late = response.is_err() && Deadline::current().is_some_and(Deadline::is_expired);
    let status = if is_late {
        StatusCode::GATEWAY_TIMEOUT
    } else {
        StatusCode::OK
    };
    (status, Json(response)).into_response()
}

struct Query(Inventory);

#[Object]
impl Query {
    /// Returns the stock of an item.
    #[graphql(complexity = "ASK_COMPLEXITY + child_complexity")]
    async fn stock(&self, sku: String) -> Result<Stock> {
        self.0.get(&sku).await.extend()
    }
}

/// The results of a request's reservations, by response key. GraphQL requires fields with the same
/// key to run once, but async-graphql runs each of them.
type Reservations = Mutex<HashMap<String, Result<Stock>>>;

struct Mutation(Inventory);

#[Object]
impl Mutation {
    /// Takes units of an item out of the available stock.
    #[graphql(complexity = "ASK_COMPLEXITY + child_complexity")]
    async fn reserve(&self, ctx: &Context<'_>, sku: String, quantity: u32) -> Result<Stock> {
        let key = ctx.field().alias().unwrap_or("reserve");
        let mut reservations = ctx.data::<Reservations>()?.lock().await;
        if let Some(result) = reservations.get(key) {
            return result.clone();
        }

        let result = self.0.reserve(&sku, quantity).await.extend();
        reservations.insert(key.to_owned(), result.clone());
        result
    }

    /// Counts the units on the shelf, which is slow.
    #[graphql(complexity = "ASK_COMPLEXITY + child_complexity")]
    async fn recount(&self, sku: String) -> Result<Stock> {
        self.0.recount(&sku).await.extend()
    }
}

#[Object]
impl Stock {
    async fn available(&self) -> u32 {
        self.available
    }

    /// The time until the request's deadline, as seen by the actor's handler.
    async fn time_left_ms(&self) -> u32 {
        self.time_left_ms
    }
}

impl ErrorExtensions for Error {
    fn extend(&self) -> async_graphql::Error {
        let code = match self {
            Self::ZeroQuantity => "BAD_USER_INPUT",
            Self::UnknownItem => "NOT_FOUND",
            Self::OutOfStock { .. } => "OUT_OF_STOCK",
            Self::DeadlineExceeded | Self::Ask(AskError::Expired | AskError::Timeout) => {
                "DEADLINE_EXCEEDED"
            }
            Self::Ask(error) if error.outcome() == Outcome::Refused => "UNAVAILABLE",
            Self::Ask(_) => "INTERNAL",
        };

        async_graphql::Error::new(self.to_string())
            .extend_with(|_, fields| fields.set("code", code))
    }
}
