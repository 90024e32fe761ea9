//! [`classify`]: the classifier for single statements.

use std::error::Error;
use std::io;

use super::error_chain::{AsError, chain, find_sqlstate};
use crate::classification::Classification;
use crate::sqlstate;

/// Classifies the result of one statement that runs outside a transaction block, as listed in
/// `docs/resilience/sql.md` in the repository.
///
/// The error can be the driver's own, or any error that has it as a source. Other errors are
/// [`Ignored`](Classification::Ignored), except for I/O errors, which are
/// [`Unknown`](Classification::Unknown).
///
/// Do not use it for a call that runs several statements, because a retry would repeat those that
/// succeeded. Use [`Pipeline::transaction`](crate::Pipeline::transaction) instead. The same risk
/// applies to a procedure or `DO` block that commits part of its work.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::{Pipeline, postgres};
///
/// # #[cfg(feature = "sqlx")]
/// async fn count_orders(db: &Pipeline, pool: &sqlx::PgPool) -> anyhow::Result<i64> {
///     let count = || sqlx::query_scalar("SELECT count(*) FROM orders").fetch_one(pool);
///     Ok(db.call_builder().idempotent().classify(postgres::classify).call(count).await?)
/// }
/// ```
pub fn classify<T, E: AsError<M>, M>(result: &Result<T, E>) -> Classification {
    let error = match result {
        Ok(_) => return Classification::Success,
        Err(error) => error.as_error(),
    };

    match find_sqlstate(error) {
        Some(code) => sqlstate::classify(code),
        None => chain(error)
            .find_map(classify_client_error)
            .unwrap_or(Classification::Ignored),
    }
}

/// Classifies an error that did not come from the server, or returns `None` if it is not
/// recognized, so that the next error in the `source()` chain is tried.
///
/// Most errors are recognized by their message. tokio-postgres keeps the kind of an error private,
/// and `#[error(transparent)]` leaves only the message and the source of any driver's error.
fn classify_client_error(error: &(dyn Error + 'static)) -> Option<Classification> {
    #[cfg(feature = "tokio-postgres")]
    if let Some(classification) = classify_tokio_postgres(error) {
        return Some(classification);
    }

    #[cfg(feature = "deadpool-postgres")]
    if is_pool_failure(error) {
        return Some(Classification::Refused);
    }

    #[cfg(feature = "sqlx")]
    if let Some(classification) = classify_sqlx(error) {
        return Some(classification);
    }

    // It may be the application's own error, from after the statement.
    error.is::<io::Error>().then_some(Classification::Unknown)
}

fn io_source<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    error.source()?.downcast_ref()
}

#[cfg(feature = "tokio-postgres")]
fn classify_tokio_postgres(error: &(dyn Error + 'static)) -> Option<Classification> {
    let is_driver_error = error.is::<tokio_postgres::Error>();
    match error.to_string().as_str() {
        "error connecting to server" if io_source(error).is_some() => Some(Classification::Refused),
        "error performing TLS handshake" | "authentication error" | "invalid configuration"
            if is_driver_error =>
        {
            Some(Classification::Refused)
        }
        "connection closed"
        | "error communicating with the server"
        | "error parsing response from server"
        | "unexpected message from server"
        | "timeout waiting for server" => Some(Classification::Unknown),
        _ => is_driver_error.then_some(Classification::Ignored),
    }
}

#[cfg(feature = "deadpool-postgres")]
fn is_pool_failure(error: &(dyn Error + 'static)) -> bool {
    use deadpool_postgres::{PoolError, TimeoutType};

    if let Some(error) = error.downcast_ref::<PoolError>() {
        // `?` also converts the error of a statement to `Backend`.
        return !matches!(error, PoolError::Backend(_));
    }

    let message = error.to_string();
    [TimeoutType::Wait, TimeoutType::Create, TimeoutType::Recycle]
        .into_iter()
        .any(|timeout| PoolError::Timeout(timeout).to_string() == message)
}

#[cfg(feature = "sqlx")]
fn classify_sqlx(error: &(dyn Error + 'static)) -> Option<Classification> {
    use sqlx::Error::{PoolClosed, PoolTimedOut, Protocol, Tls};

    let message = error.to_string();
    let driver_error = error.downcast_ref::<sqlx::Error>();
    if message.starts_with("error communicating with database: ") {
        return Some(match io_source(error)?.kind() {
            // `NotFound` is the error for a Unix socket that does not exist.
            io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => Classification::Refused,
            _ => Classification::Unknown,
        });
    }

    if message.starts_with(&Protocol(String::new()).to_string()) {
        return Some(Classification::Unknown);
    }

    if matches!(driver_error, Some(PoolClosed | Tls(_))) || message == PoolTimedOut.to_string() {
        return Some(Classification::Refused);
    }

    driver_error.map(|_| Classification::Ignored)
}
