//! HTTP: requests checked and handed to accounts, answers and errors made of what comes back.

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

/// The most that one request may move.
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

/// What goes wrong in a request, as its answer.
enum ApiError {
    /// The request itself is wrong.
    BadRequest(String),
    /// The account's state does not allow it.
    Account(AccountError),
    /// It could not be handled, or it is not known whether it was.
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
                (StatusCode::NOT_FOUND, "there is no such account".to_owned())
            }
            Self::Account(AccountError::InsufficientFunds) => (
                StatusCode::CONFLICT,
                "there is not enough on the account".to_owned(),
            ),
            Self::Account(AccountError::BalanceLimitExceeded) => (
                StatusCode::CONFLICT,
                "there would be too much on the account".to_owned(),
            ),
            // Certainly not handled: asking again is safe, a little later.
            Self::Ask(error) if error.outcome() == Outcome::Refused => {
                let text = format!("not done, ask again: {error}");
                let response = (
                    StatusCode::SERVICE_UNAVAILABLE,
                    Json(json!({ "error": text })),
                );
                return ([(header::RETRY_AFTER, "1")], response).into_response();
            }
            Self::Ask(error) => {
                let text = format!("look at the balance before you ask again: {error}");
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
            "an amount is 1 to {MAX_AMOUNT}"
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
    let (name, Json(DepositRequest { amount: cents })) = (parse_name(&account)?, body?);
    let cents = validate_amount(cents)?;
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

/// 200 once the receiver has the money, 202 when it is durable but still on its way.
async fn transfer(
    State(app): State<AppState>,
    Path(account): Path<String>,
    body: Result<Json<TransferRequest>, JsonRejection>,
) -> ApiResult {
    let (from, Json(TransferRequest { to, amount: cents })) = (parse_name(&account)?, body?);
    let (to, cents) = (parse_name(&to)?, validate_amount(cents)?);
    if from == to {
        return Err(ApiError::BadRequest(
            "a transfer needs two accounts".to_owned(),
        ));
    }
    let send = |reply| AccountMsg::Send(to.clone(), cents, reply);
    let transfer = app.accounts.ask(&from, send).await??;
    let delivered = app.accounts.deliver(&transfer).await;
    let (status, text) = match delivered {
        Ok(()) => (StatusCode::OK, "done"),
        Err(_) => (StatusCode::ACCEPTED, "on its way"),
    };
    Ok((status, Json(json!({ "id": transfer.id, "status": text }))))
}

/// How many transfers are on their way.
async fn pending(State(app): State<AppState>) -> ApiResult {
    let pending = app.store.pending(1_000).await;
    let pending = pending.map_err(|error| ApiError::Internal(error.to_string()))?;
    Ok((StatusCode::OK, Json(json!({ "pending": pending.len() }))))
}
