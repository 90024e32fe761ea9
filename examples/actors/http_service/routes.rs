//! HTTP handlers that validate requests, forward them to accounts and map results to responses.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use greenroom::{AskError, Outcome};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::account::{AccountError, AccountMsg};
use crate::bank::Accounts;
use crate::store::{AccountName, Cents, Store};

/// The maximum amount of one deposit or transfer.
const MAX_AMOUNT: Cents = 1_000_000_000_000;

#[derive(Clone)]
struct AppState {
    accounts: Accounts,
    store: Arc<dyn Store>,
}

pub fn routes(accounts: Accounts, store: Arc<dyn Store>) -> Router {
    Router::new()
        .route("/accounts/{name}", get(balance))
        .route("/accounts/{name}/deposits", post(deposit))
        .route("/accounts/{name}/transfers", post(transfer))
        .route("/transfers", get(pending))
        .layer(DefaultBodyLimit::max(16 * 1024))
        .with_state(AppState { accounts, store })
}

/// A request failure that converts to an HTTP error response.
enum ApiError {
    /// The request is malformed.
    BadRequest(String),
    /// The account rejected the request.
    Account(AccountError),
    /// The ask failed. The request was not handled, or its outcome is unknown.
    Ask(AskError),
    Internal(String),
}

impl From<AskError> for ApiError {
    fn from(error: AskError) -> Self {
        Self::Ask(error)
    }
}

impl From<AccountError> for ApiError {
    fn from(error: AccountError) -> Self {
        Self::Account(error)
    }
}

impl From<JsonRejection> for ApiError {
    fn from(rejection: JsonRejection) -> Self {
        Self::BadRequest(rejection.body_text())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (status, text) = match self {
            Self::BadRequest(text) => (StatusCode::BAD_REQUEST, text),
            Self::Account(AccountError::NotFound) => {
                (StatusCode::NOT_FOUND, "no such account".to_owned())
            }
            Self::Account(AccountError::InsufficientFunds) => {
                (StatusCode::CONFLICT, "insufficient funds".to_owned())
            }
            Self::Account(AccountError::BalanceLimitExceeded) => (
                StatusCode::CONFLICT,
                "the deposit would exceed the balance limit".to_owned(),
            ),
            // The request was definitely not handled, so the client can safely retry.
            Self::Ask(error) if error.outcome() == Outcome::Refused => {
                let text = format!("request not processed, safe to retry: {error}");
                let response = (
                    StatusCode::SERVICE_UNAVAILABLE,
                    Json(json!({ "error": text })),
                );
                return ([(header::RETRY_AFTER, "1")], response).into_response();
            }
            Self::Ask(error) => {
                let text = format!("outcome unknown, check the balance before retrying: {error}");
                (StatusCode::INTERNAL_SERVER_ERROR, text)
            }
            Self::Internal(text) => (StatusCode::INTERNAL_SERVER_ERROR, text),
        };

        (status, Json(json!({ "error": text }))).into_response()
    }
}

type ApiResult = Result<(StatusCode, Json<Value>), ApiError>;

fn parse_name(text: &str) -> Result<AccountName, ApiError> {
    text.parse().map_err(ApiError::BadRequest)
}

fn validate_amount(amount: Cents) -> Result<Cents, ApiError> {
    if (1..=MAX_AMOUNT).contains(&amount) {
        Ok(amount)
    } else {
        Err(ApiError::BadRequest(format!(
            "amount must be from 1 to {MAX_AMOUNT}"
        )))
    }
}

async fn balance(State(app): State<AppState>, Path(account): Path<String>) -> ApiResult {
    let name = parse_name(&account)?;
    let balance = app.accounts.ask(&name, AccountMsg::Balance).await?;
    let balance = balance.ok_or(AccountError::NotFound)?;

    Ok((
        StatusCode::OK,
        Json(json!({ "name": name, "balance": balance })),
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DepositRequest {
    amount: Cents,
}

async fn deposit(
    State(app): State<AppState>,
    Path(account): Path<String>,
    body: Result<Json<DepositRequest>, JsonRejection>,
) -> ApiResult {
    let name = parse_name(&account)?;
    let Json(request) = body?;
    let cents = validate_amount(request.amount)?;

    let deposit = |reply| AccountMsg::Deposit(cents, reply);
    let balance = app.accounts.ask(&name, deposit).await??;
    Ok((StatusCode::OK, Json(json!({ "balance": balance }))))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TransferRequest {
    to: String,
    amount: Cents,
}

/// Transfers money. Responds with 200 if the recipient has been credited, or 202 if the transfer is
/// durable but still pending.
async fn transfer(
    State(app): State<AppState>,
    Path(account): Path<String>,
    body: Result<Json<TransferRequest>, JsonRejection>,
) -> ApiResult {
    let from = parse_name(&account)?;
    let Json(request) = body?;
    let to = parse_name(&request.to)?;
    let cents = validate_amount(request.amount)?;
    if from == to {
        return Err(ApiError::BadRequest(
            "sender and recipient must differ".to_owned(),
        ));
    }

    let send = |reply| AccountMsg::Send(to.clone(), cents, reply);
    let transfer = app.accounts.ask(&from, send).await??;

    let (status, text) = match app.accounts.deliver(&transfer).await {
        Ok(()) => (StatusCode::OK, "completed"),
        Err(_) => (StatusCode::ACCEPTED, "pending"),
    };
    Ok((status, Json(json!({ "id": transfer.id, "status": text }))))
}

/// Responds with the number of pending transfers, counting at most 1,000.
async fn pending(State(app): State<AppState>) -> ApiResult {
    let pending = app
        .store
        .pending(1_000)
        .await
        .map_err(|error| ApiError::Internal(error.to_string()))?;
    Ok((StatusCode::OK, Json(json!({ "pending": pending.len() }))))
}
