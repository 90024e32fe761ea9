//! [`AsError`]: access to the driver's error inside an application's error.

use std::error::Error;
use std::iter;
use std::ops::Deref;

/// The maximum number of errors searched in a `source()` chain. Real chains have a few, but a chain
/// can be cyclic.
const MAX_CHAIN_LENGTH: usize = 64;

/// An error whose chain of sources can be searched for a driver's error.
///
/// Implemented for every sized `'static` type that implements [`Error`], for `Box<dyn Error>`, and
/// for types that dereference to `dyn Error + Send + Sync`, such as `anyhow::Error`. The compiler
/// infers `Marker`, which only keeps these implementations from overlapping.
#[diagnostic::on_unimplemented(
    note = "use an error type that implements `std::error::Error`, or `anyhow::Error`"
)]
pub trait AsError<Marker> {
    /// Returns the outermost error of the chain.
    fn as_error(&self) -> &(dyn Error + 'static);
}

impl<E: Error + 'static> AsError<()> for E {
    fn as_error(&self) -> &(dyn Error + 'static) {
        self
    }
}

impl<E: Deref<Target = dyn Error + Send + Sync>> AsError<Box<dyn Error + Send + Sync>> for E {
    fn as_error(&self) -> &(dyn Error + 'static) {
        &**self
    }
}

impl AsError<Self> for Box<dyn Error> {
    fn as_error(&self) -> &(dyn Error + 'static) {
        &**self
    }
}

/// Returns `error` and its sources, outermost first.
pub(super) fn chain<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| error.source()).take(MAX_CHAIN_LENGTH)
}

/// Returns the SQLSTATE of the first server error in the chain of `error`.
///
/// Looks for the source of the driver's error, because `#[error(transparent)]` leaves the driver's
/// error itself out of the chain.
pub(super) fn find_sqlstate<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a str> {
    chain(error).find_map(|error| {
        #[cfg(feature = "tokio-postgres")]
        if let Some(error) = error.downcast_ref::<tokio_postgres::error::DbError>() {
            return Some(error.code().code());
        }

        #[cfg(feature = "sqlx")]
        if let Some(error) = error.downcast_ref::<Box<dyn sqlx::error::DatabaseError>>() {
            let error = error.try_downcast_ref::<sqlx::postgres::PgDatabaseError>()?;
            return Some(error.code());
        }

        None
    })
}
