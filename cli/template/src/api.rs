//! The HTTP API, which `README.md` describes. `?` turns an error into its status code.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Result;
use axum::routing::{get, post};
use axum::{Json, Router};
use greenroom::saga::SagaState;
use serde::Deserialize;

use crate::cart::{Answer, CartCalls, Summary};
use crate::order::PAID;
use crate::popularity::PopularityCalls;
use crate::shop::Shop;

/// The longest cart ID and item name. The projection uses the name as a key, and an event that it
/// cannot handle would hold up those behind it.
const MAX_NAME_LEN: usize = 64;

pub fn routes(shop: Shop) -> Router {
    Router::new()
        .route("/carts/{cart}", get(summary))
        .route("/carts/{cart}/items", post(add))
        .route("/carts/{cart}/checkout", post(checkout))
        .route("/orders/{order}", get(status))
        .route("/orders/{order}/paid", post(paid))
        .route("/items/{item}", get(popularity))
        .with_state(shop)
}

#[derive(Deserialize)]
struct Line {
    item: String,
    quantity: u32,
}

async fn add(
    State(shop): State<Shop>,
    Path(cart): Path<String>,
    headers: HeaderMap,
    Json(Line { item, quantity }): Json<Line>,
) -> Result<Json<Summary>> {
    let is_valid = |name: &str| (1..=MAX_NAME_LEN).contains(&name.len());
    if !is_valid(&cart) || !is_valid(&item) || quantity == 0 {
        let text = format!("names need 1 to {MAX_NAME_LEN} bytes, and the quantity at least 1");
        return Err((StatusCode::BAD_REQUEST, text).into());
    }
    let mut add = shop.carts.get(&cart).add(item, quantity);
    if let Some(key) = headers.get("idempotency-key") {
        add = add.request_id(String::from_utf8_lossy(key.as_bytes()));
    }
    Ok(respond(add.await?)?)
}

async fn checkout(State(shop): State<Shop>, Path(cart): Path<String>) -> Result<Json<Summary>> {
    Ok(respond(shop.carts.get(&cart).checkout().await?)?)
}

fn respond(answer: Answer) -> Result<Json<Summary>, (StatusCode, String)> {
    let conflict = |rejected| (StatusCode::CONFLICT, format!("{rejected:?}"));
    answer.map(Json).map_err(conflict)
}

async fn summary(State(shop): State<Shop>, Path(cart): Path<String>) -> Result<Json<Summary>> {
    Ok(Json(shop.carts.get(&cart).summary().await?))
}

async fn status(State(shop): State<Shop>, Path(order): Path<String>) -> Result<Json<SagaState>> {
    match shop.orders.status(&order).await? {
        Some(state) => Ok(Json(state)),
        None => missing(&shop, &order).await,
    }
}

/// The payment provider's webhook. Verify its signature here before you take real payments.
async fn paid(State(shop): State<Shop>, Path(order): Path<String>, payment: String) -> Result<()> {
    Ok(shop.orders.signal(&order, PAID, payment).await?)
}

/// An order starts a moment after its checkout, or seconds later if a node fails. A client must
/// repeat its request meanwhile, so it gets 503.
async fn missing<T>(shop: &Shop, order: &str) -> Result<T> {
    Err(match shop.carts.get(order).summary().await?.checked_out {
        true => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the order is starting, or has expired",
        )
            .into(),
        false => (StatusCode::NOT_FOUND, "there is no such order").into(),
    })
}

async fn popularity(State(shop): State<Shop>, Path(item): Path<String>) -> Result<Json<u64>> {
    Ok(Json(shop.items.get(&item).total().await?))
}
