//! The REST adapter.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;

use crate::inventory::{Error, Inventory, Stock};

pub fn routes(inventory: Inventory) -> Router {
    Router::new()
        .route("/items/{sku}", get(stock))
        .route("/items/{sku}/reservations", post(reserve))
        .route("/items/{sku}/recounts", post(recount))
        .with_state(inventory)
}

async fn stock(inventory: State<Inventory>, sku: Path<String>) -> Result<Json<Stock>, Error> {
    inventory.get(&sku).await.map(Json)
}

#[derive(Deserialize)]
struct Reservation {
    quantity: u32,
}

async fn reserve(
    inventory: State<Inventory>,
    sku: Path<String>,
    Json(Reservation { quantity }): Json<Reservation>,
) -> Result<Json<Stock>, Error> {
    inventory.reserve(&sku, quantity).await.map(Json)
}

async fn recount(inventory: State<Inventory>, sku: Path<String>) -> Result<Json<Stock>, Error> {
    inventory.recount(&sku).await.map(Json)
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = match self {
            Self::ZeroQuantity => StatusCode::BAD_REQUEST,
            Self::UnknownItem => StatusCode::NOT_FOUND,
            Self::OutOfStock { .. } => StatusCode::CONFLICT,
            Self::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Self::Ask(error) => return error.into_response(),
        };
        (status, self.to_string()).into_response()
    }
}
