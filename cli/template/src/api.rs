//! The HTTP API, which `README.md` describes. `?` turns an error into its status code.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{self, KeepAlive, Sse};
use axum::response::{IntoResponse, Result};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::{StreamExt, stream};
use greenroom::durable::Update;
use greenroom::saga::{ActiveSaga, SagaState};
use serde::Deserialize;
use tokio::sync::watch;

use super::cart::{Answer, CartCalls, Summary};
use super::order::PAID;
use super::popularity::PopularityCalls;
use super::shop::Shop;

/// The longest cart ID and item name. The projection uses the name as a key, and an event that it
/// cannot handle would hold up those behind it.
const MAX_NAME_LEN: usize = 64;

/// Returns the routes of the API. Event streams end when the sender of `closing` is dropped,
/// because they would otherwise hold up a shutdown.
pub fn routes(shop: Shop, closing: watch::Receiver<()>) -> Router {
    let events = move |shop, cart, headers| events(shop, cart, headers, closing);

    Router::new()
        .route("/carts/{cart}", get(summary))
        .route("/carts/{cart}/events", get(events))
        .route("/carts/{cart}/items", post(add))
        .route("/carts/{cart}/checkout", post(checkout))
        .route("/orders/{order}", get(status))
        .route("/orders/{order}/paid", post(paid))
        .route("/items/{item}", get(popularity))
        .with_state(shop)
}

fn check_name(name: &str) -> Result<(), (StatusCode, String)> {
    if !(1..=MAX_NAME_LEN).contains(&name.len()) {
        let text = format!("names need 1 to {MAX_NAME_LEN} bytes");
        return Err((StatusCode::BAD_REQUEST, text));
    }
    Ok(())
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
    check_name(&cart)?;
    check_name(&item)?;
    if quantity == 0 {
        return Err((StatusCode::BAD_REQUEST, "the quantity must be at least 1").into());
    }

    let mut add = shop.carts.get(&cart).add(item, quantity);
    if let Some(key) = headers.get("idempotency-key") {
        add = add.request_id(String::from_utf8_lossy(key.as_bytes()));
    }

    let answer = add.await?;
    Ok(respond(answer)?)
}

async fn checkout(State(shop): State<Shop>, Path(cart): Path<String>) -> Result<Json<Summary>> {
    let answer = shop.carts.get(&cart).checkout().await?;
    Ok(respond(answer)?)
}

fn respond(answer: Answer) -> Result<Json<Summary>, (StatusCode, String)> {
    match answer {
        Ok(summary) => Ok(Json(summary)),
        Err(rejected) => Err((StatusCode::CONFLICT, format!("{rejected:?}"))),
    }
}

async fn summary(State(shop): State<Shop>, Path(cart): Path<String>) -> Result<Json<Summary>> {
    let summary = shop.carts.get(&cart).summary().await?;
    Ok(Json(summary))
}

/// Streams the cart and then its events. A client that reconnects continues where it left off.
async fn events(
    State(shop): State<Shop>,
    Path(cart): Path<String>,
    headers: HeaderMap,
    mut closing: watch::Receiver<()>,
) -> Result<impl IntoResponse> {
    check_name(&cart)?;

    let mut updates = shop.carts.get(&cart).subscribe();
    let last_id = headers.get("last-event-id");
    if let Some(revision) = last_id.and_then(|id| id.to_str().ok()?.parse().ok()) {
        updates.resume_after(revision);
    }

    let events = stream::unfold(updates, |mut updates| async {
        let update = match updates.next().await {
            Ok(update) => update,
            Err(error) => {
                tracing::warn!(
                    error = error.to_string(),
                    "closing the event stream of a cart"
                );
                return None;
            }
        };

        let revision = updates.revision()?;
        let message = sse::Event::default().id(revision.to_string());
        let message = match update {
            Update::State(cart) => message.event("state").json_data(cart),
            Update::Event(event) => message.event("change").json_data(event),
        };
        Some((message, updates))
    });

    let events = events.take_until(async move { closing.changed().await });
    Ok(Sse::new(events).keep_alive(KeepAlive::default()))
}

async fn status(State(shop): State<Shop>, Path(id): Path<String>) -> Result<Json<SagaState>> {
    if let Some(state) = shop.orders.status(&id).await? {
        return Ok(Json(state));
    }

    // The cart knows of an order whose start is still on its way, or whose saga has expired.
    let cart = shop.carts.get(&id).summary().await?;
    match cart.order {
        Some(outcome) => Ok(Json(SagaState::Finished(outcome))),
        None if cart.checked_out => Ok(Json(SagaState::Active(ActiveSaga::new(id)))),
        None => Err((StatusCode::NOT_FOUND, "there is no such order").into()),
    }
}

/// The payment provider's webhook. Verify its signature here before you take real payments.
async fn paid(State(shop): State<Shop>, Path(order): Path<String>, payment: String) -> Result<()> {
    shop.orders.signal(&order, PAID, payment).await?;
    Ok(())
}

async fn popularity(State(shop): State<Shop>, Path(item): Path<String>) -> Result<Json<u64>> {
    let total = shop.items.get(&item).total().await?;
    Ok(Json(total))
}
