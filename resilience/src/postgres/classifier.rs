//! [`classify`]: the classifier for single statements.

use std::error::Error;
use std::io;

use super::error_chain::{AsError, chain, find_sqlstate};
use super::sqlstate;
use crate::classification::Classification;

/// Classifies the result of one statement that runs outside a transaction block, as listed in the
/// [module documentation](super#classification).
///
/// The error can be the driver's own, or any error that has it as a source. Other errors are
/// [`Ignored`](Classification::Ignored), except for I/O errors.
///
/// Do not use it for a call that runs several statements, because a retry would repeat those that
/// succeeded. Use [`Pipeline::transaction`](crate::Pipeline::transaction) instead.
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

/// Classifies an error that did not come from the server. Returns `None` for an unknown type.
fn classify_client_error(error: &(dyn Error + 'static)) -> Option<Classification> {
    #[cfg(feature = "tokio-postgres")]
    if let Some(error) = error.downcast_ref() {
        return Some(classify_tokio_postgres(error));
    }
    #[cfg(feature = "deadpool-postgres")]
    if error.is::<deadpool_postgres::PoolError>() {
        return Some(Classification::Refused);
    }
    #[cfg(feature = "sqlx")]
    if let Some(error) = error.downcast_ref() {
        return Some(classify_sqlx(error));
    }
    // `#[error(transparent)]` leaves only the source and the message of the driver's error.
    if let Some(error) = error.downcast_ref() {
        return Some(classify_io(error));
    }
    classify_message(&error.to_string())
}

#[cfg(feature = "tokio-postgres")]
fn classify_tokio_postgres(error: &tokio_postgres::Error) -> Classification {
    // The kind of the error is private, but each kind has a fixed message.
    match error.to_string().as_str() {
        "error connecting to server"
        | "error performing TLS handshake"
        | "authentication error"
        | "invalid configuration" => Classification::Refused,
        "error communicating with the server"
        | "error parsing response from server"
        | "unexpected message from server"
        | "timeout waiting for server" => Classification::Unknown,
        _ if error.is_closed() => Classification::Unknown,
        _ => Classification::Ignored,
    }
}

#[cfg(feature = "sqlx")]
fn classify_sqlx(error: &sqlx::Error) -> Classification {
    use sqlx::Error::{Io, PoolClosed, PoolTimedOut, Protocol, Tls};
    match error {
        PoolTimedOut | PoolClosed | Tls(_) => Classification::Refused,
        Io(error) => classify_io(error),
        Protocol(_) => Classification::Unknown,
        _ => Classification::Ignored,
    }
}

fn classify_io(error: &io::Error) -> Classification {
    match error.kind() {
        // `NotFound` is the error for a Unix socket that does not exist.
        io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => Classification::Refused,
        _ => Classification::Unknown,
    }
}

/// Recognizes the driver errors that have no source by their `message`.
fn classify_message(message: &str) -> Option<Classification> {
    #[cfg(feature = "tokio-postgres")]
    if message == "connection closed" {
        return Some(Classification::Unknown);
    }
    #[cfg(feature = "deadpool-postgres")]
    {
        use deadpool_postgres::{PoolError, TimeoutType};
        let timeouts = [TimeoutType::Wait, TimeoutType::Create, TimeoutType::Recycle];
        let mut errors = timeouts.map(PoolError::Timeout).into_iter();
        if errors.any(|error| error.to_string() == message) {
            return Some(Classification::Refused);
        }
    }
    #[cfg(feature = "sqlx")]
    if message == sqlx::Error::PoolTimedOut.to_string() {
        return Some(Classification::Refused);
    }
    None
}
