//! [`AttemptFactory`]: sends copies of one request to the rest of the middleware stack.

use std::pin::Pin;

use ::http::Extensions;
use ::reqwest::{Request, Response};
use parking_lot::Mutex;
use reqwest_middleware::{Error, Next};

use crate::logging;
use crate::pipeline::{CallError, MakeAttempt};

/// A factory for attempts that each send one HTTP request to the rest of the middleware stack.
pub(super) struct AttemptFactory<'a, 'e> {
    /// The request for the next attempt. `None` after a request with a streaming body was sent.
    pub(super) request: Option<Request>,
    pub(super) extensions: &'a Mutex<&'e mut Extensions>,
    /// The error or error status of the latest completed attempt, which a later rejection reports.
    /// Shared with the classifier.
    pub(super) last_failure: &'a Mutex<Option<::reqwest::Error>>,
    pub(super) next: Next<'a>,
    pub(super) pipeline_name: &'a str,
}

impl<'a> MakeAttempt<Response, Error> for AttemptFactory<'a, '_> {
    type Future = Pin<Box<dyn Future<Output = Result<Response, Error>> + Send + 'a>>;

    fn make_attempt(&mut self, _: u32, may_retry: impl FnOnce() -> bool) -> Self::Future {
        let request = self
            .request
            .take()
            .expect("a request is stored whenever `can_retry` is true");

        self.request = request.try_clone();
        let pipeline = self.pipeline_name;
        if self.request.is_none() && may_retry() {
            logging::debug!(pipeline, "request with a streaming body is sent only once");
        }

        let next = self.next.clone();
        let shared_extensions = self.extensions;
        Box::pin(async move {
            // Hedged attempts run concurrently, so each needs its own copy.
            let mut extensions = shared_extensions.lock().clone();
            let result = next.run(request, &mut extensions).await;
            **shared_extensions.lock() = extensions;
            result
        })
    }

    fn can_retry(&self) -> bool {
        self.request.is_some()
    }

    /// Saves a reqwest error in `last_failure`, to report it if the next attempt times out. Errors
    /// from inner middleware are dropped, because they might keep a connection in use.
    fn on_retry(&mut self, error: CallError<Error>) {
        let last_error = match error {
            CallError::Inner(error, ..) => Some(error),
            CallError::Rejected(_, last_error) => last_error.map(|error| *error),
        };

        if let Some(Error::Reqwest(error)) = last_error {
            *self.last_failure.lock() = Some(error);
        }
    }
}
