//! [`ErrorExt`]: finds a pipeline's rejection in the error of a request.

use reqwest_middleware::Error;

use crate::pipeline::Rejected;

/// Methods that inspect the error of a request sent through a
/// [`PipelineMiddleware`](super::PipelineMiddleware).
///
/// A rejection is an [`Error::Middleware`] that downcasts to [`Rejected`]. If an earlier attempt
/// failed, the same error also downcasts to that attempt's error, which is its `source()`. If the
/// attempt's error came from inner middleware rather than reqwest, it is included only if no later
/// attempt started.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::reqwest::ErrorExt;
///
/// fn report(error: &reqwest_middleware::Error) {
///     let status = error.reqwest_error().and_then(reqwest::Error::status);
///     match error.rejected() {
///         Some(rejected) => println!("{}; last status: {status:?}", rejected.reason),
///         None => println!("{error}"),
///     }
/// }
/// ```
pub trait ErrorExt {
    /// Returns the rejection, if a policy rejected the request or a pipeline's timeout expired.
    fn rejected(&self) -> Option<&Rejected>;

    /// Returns reqwest's error, if there is one. For a rejection, this is the error of the last
    /// attempt that completed, where a 4xx or 5xx response is an error with a
    /// [`status`](reqwest::Error::status).
    fn reqwest_error(&self) -> Option<&::reqwest::Error>;
}

impl ErrorExt for Error {
    fn rejected(&self) -> Option<&Rejected> {
        match self {
            Self::Middleware(error) => error.downcast_ref(),
            Self::Reqwest(_) => None,
        }
    }

    fn reqwest_error(&self) -> Option<&::reqwest::Error> {
        match self {
            Self::Middleware(error) => error.downcast_ref(),
            Self::Reqwest(error) => Some(error),
        }
    }
}

/// Returns an `Error::Middleware` that downcasts to `Rejected`, and also to the reqwest or
/// middleware error that `last_error` wraps, if any.
pub(super) fn rejection_error(rejected: Rejected, last_error: Option<Error>) -> Error {
    Error::Middleware(match last_error {
        Some(Error::Middleware(error)) => error.context(rejected),
        Some(Error::Reqwest(error)) => anyhow::Error::new(error).context(rejected),
        None => rejected.into(),
    })
}
