//! The HTTP API of `http_service`. Every node serves it for all accounts, local or remote.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use greenroom::Outcome;
use greenroom::durable::{CommandError, DurableEntities};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::account::{Account, AccountCalls as _, Balance};

type Accounts = DurableEntities<Account>;
type ApiResult = Result<Json<Value>, ApiError>;

pub fn routes(accounts: Accounts) -> Router {
    Router::new()
        .route("/accounts/{name}", get(balance))
        .route("/accounts/{name}/deposits", post(deposit))
        .route("/accounts/{name}/transfers", post(transfer))
        .with_state(accounts)
}

/// An error response: a status code and a message.
struct ApiError(StatusCode, String);

impl From<CommandError> for ApiError {
    fn from(error: CommandError) -> Self {
        if let CommandError::Invalid(_) = error {
            return Self(StatusCode::BAD_REQUEST, error.to_string());
        }
        match error.outcome() {
            Outcome::Refused => Self(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("request not processed, safe to retry: {error}"),
            ),
            _ => Self(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("outcome unknown, check the balance before retrying: {error}"),
            ),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

#[derive(Deserialize)]
struct DepositRequest {
    amount: u32,
}

#[derive(Deserialize)]
struct TransferRequest {
    to: String,
    amount: u32,
}

fn balance_response(Balance { cents, deposited }: Balance) -> ApiResult {
    Ok(Json(json!({ "balance": cents, "deposited": deposited })))
}

async fn balance(State(accounts): State<Accounts>, Path(name): Path<String>) -> ApiResult {
    balance_response(accounts.get(&name).balance().await?)
}

async fn deposit(
    State(accounts): State<Accounts>,
    Path(name): Path<String>,
    Json(DepositRequest { amount }): Json<DepositRequest>,
) -> ApiResult {
    balance_response(accounts.get(&name).deposit(amount.into()).await?)
}

async fn transfer(
    State(accounts): State<Accounts>,
    Path(name): Path<String>,
    Json(TransferRequest { to, amount }): Json<TransferRequest>,
) -> ApiResult {
    let sent = accounts.get(&name).transfer(to, amount.into()).await?;
    balance_response(sent.map_err(|reason| ApiError(StatusCode::CONFLICT, reason))?)
}
