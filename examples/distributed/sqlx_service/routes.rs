//! The HTTP API. It needs only the database, so it could run in a process without a node.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use greenroom::codec::CodecError;
use greenroom::durable::InboxMessage;
use serde::Deserialize;
use serde_json::{Value, json};
use sqlx::{PgConnection, PgPool};

use crate::onboarding::{Onboarding, OnboardingCalls as _};

pub fn routes(pool: PgPool) -> Router {
    Router::new()
        .route("/users", post(sign_up))
        .route("/users/{id}/close", post(close))
        .route("/onboardings/{status}", get(list))
        .with_state(pool)
}

#[derive(Deserialize)]
struct SignUp {
    email: String,
}

/// Either the user exists and the workflow starts, or neither.
async fn sign_up(State(pool): State<PgPool>, Json(form): Json<SignUp>) -> ApiResult {
    let mut transaction = pool.begin().await?;

    let id: i64 = sqlx::query_scalar("INSERT INTO users (email) VALUES ($1) RETURNING id")
        .bind(&form.email)
        .fetch_one(&mut *transaction)
        .await?;
    let begin = InboxMessage::entity::<Onboarding>(&id).begin()?;
    send(&mut transaction, &begin).await?;

    transaction.commit().await?;
    Ok(Json(json!({ "id": id })))
}

async fn close(State(pool): State<PgPool>, Path(id): Path<i64>) -> ApiResult {
    let mut transaction = pool.begin().await?;

    sqlx::query("DELETE FROM users WHERE id = $1 RETURNING id")
        .bind(id)
        .fetch_one(&mut *transaction)
        .await?;
    let close = InboxMessage::entity::<Onboarding>(&id).close()?;
    send(&mut transaction, &close).await?;

    transaction.commit().await?;
    Ok(Json(json!({ "id": id })))
}

async fn send(transaction: &mut PgConnection, message: &InboxMessage) -> sqlx::Result<()> {
    let query = sqlx::query("SELECT greenroom_send($1)").bind(message.as_bytes());
    query.execute(transaction).await?;
    Ok(())
}

/// Lists the newest users whose workflow has `status`.
async fn list(State(pool): State<PgPool>, Path(status): Path<String>) -> ApiResult {
    let sql = "SELECT email, credit_cents FROM onboardings JOIN users ON id = user_id
        WHERE status = $1 ORDER BY user_id DESC LIMIT 100";
    let rows: Vec<(String, i64)> = sqlx::query_as(sql).bind(status).fetch_all(&pool).await?;

    let users = rows
        .into_iter()
        .map(|(email, cents)| json!({ "email": email, "credit_cents": cents }));
    Ok(Json(users.collect()))
}

type ApiResult = Result<Json<Value>, ApiError>;

struct ApiError(StatusCode, &'static str);

impl ApiError {
    fn internal(error: &dyn std::error::Error) -> Self {
        tracing::error!(error = error.to_string(), "a request has failed");
        Self(StatusCode::INTERNAL_SERVER_ERROR, "internal error")
    }
}

impl From<sqlx::Error> for ApiError {
    fn from(error: sqlx::Error) -> Self {
        match error {
            sqlx::Error::RowNotFound => Self(StatusCode::NOT_FOUND, "no such user"),
            sqlx::Error::Database(error) if error.is_unique_violation() => {
                Self(StatusCode::CONFLICT, "a user has this email address")
            }
            error => Self::internal(&error),
        }
    }
}

impl From<CodecError> for ApiError {
    fn from(error: CodecError) -> Self {
        Self::internal(&error)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let Self(status, text) = self;
        (status, Json(json!({ "error": text }))).into_response()
    }
}
