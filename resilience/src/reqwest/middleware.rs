//! [`PipelineMiddleware`]: sends each request of a reqwest client through a pipeline.

use std::fmt;
use std::sync::Arc;

use ::http::Extensions;
use ::reqwest::{Request, Response};
use parking_lot::Mutex;
use reqwest_middleware::{Error, Middleware, Next, Result};

use super::attempt::AttemptFactory;
use super::classifier::{Override, ResponseClassifier};
use super::error_ext::rejection_error;
use super::response::until_body_ends;
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::http::is_idempotent;
use crate::pipeline::{CallError, CallFuture, CallOptions, KeyedPipeline, Pipeline, Rejected};

/// A [`Middleware`] that sends each request through a pipeline. Created by
/// [`Pipeline::middleware`] or [`KeyedPipeline::middleware`]. Clones share the state of the
/// policies.
///
/// See `docs/resilience/http.md` in the repository for what is retried, what the timeouts cover
/// and which errors are returned.
///
/// # Cancel safety
///
/// Dropping the future of a request cancels its attempts and releases all permits. The server may
/// still process the request. A response holds its permits until its body ends or is dropped.
#[derive(Clone)]
#[must_use = "middleware does nothing until it is added to a client"]
pub struct PipelineMiddleware {
    pipelines: Pipelines,
    custom_classifier: Option<Arc<Override>>,
}

#[derive(Debug, Clone)]
enum Pipelines {
    Single(Pipeline),
    PerHost(Arc<KeyedPipeline<String>>),
}

impl Pipeline {
    /// Returns [reqwest middleware](crate::reqwest) that sends all requests through this pipeline.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::Pipeline;
    /// use reqwest_middleware::ClientBuilder;
    ///
    /// let shop = Pipeline::builder("shop").timeout(Duration::from_secs(2)).build()?;
    /// let client = ClientBuilder::new(reqwest::Client::new()).with(shop.middleware()).build();
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn middleware(&self) -> PipelineMiddleware {
        PipelineMiddleware {
            pipelines: Pipelines::Single(self.clone()),
            custom_classifier: None,
        }
    }
}

impl KeyedPipeline<String> {
    /// Returns [reqwest middleware](crate::reqwest) with one pipeline per host. To keep access to
    /// the pipelines, use [`PipelineMiddleware::per_host`].
    pub fn middleware(self) -> PipelineMiddleware {
        PipelineMiddleware::per_host(Arc::new(self))
    }
}

impl PipelineMiddleware {
    /// Creates middleware that sends each request through the pipeline of its host in `hosts`.
    ///
    /// The key is the origin of the request's URL (RFC 6454): its scheme, its host, and its port
    /// unless that is the scheme's default. Examples are `https://example.com` and
    /// `http://10.0.0.7:8080`.
    pub const fn per_host(hosts: Arc<KeyedPipeline<String>>) -> Self {
        Self {
            pipelines: Pipelines::PerHost(hosts),
            custom_classifier: None,
        }
    }

    /// Sets a closure that replaces the default classification of the results for which it returns
    /// `Some`. It may be called more than once per result, and is not called for an error in a
    /// response body. The defaults are listed in `docs/resilience/http.md` in the repository.
    ///
    /// A [`Refused`](Classification::Refused) result or a [`Conflict`](Classification::Conflict) is
    /// retried even if the request is not idempotent. That is safe only if the client does not
    /// follow redirects, because the result may otherwise come from a redirect that followed a
    /// successful POST.
    ///
    /// # Examples
    ///
    /// Also retry a POST that could not connect or was rate limited:
    ///
    /// ```
    /// use greenroom_resilience::{Classification, Pipeline};
    /// use reqwest::{Client, StatusCode, redirect};
    /// use reqwest_middleware::ClientBuilder;
    ///
    /// # let pipeline = Pipeline::builder("shop").build()?;
    /// let middleware = pipeline.middleware().override_classification(|result| {
    ///     let is_refused = match result {
    ///         Ok(response) => response.status() == StatusCode::TOO_MANY_REQUESTS,
    ///         Err(error) => error.is_connect(),
    ///     };
    ///     is_refused.then_some(Classification::Refused)
    /// });
    /// let client = Client::builder().redirect(redirect::Policy::none()).build()?;
    /// let client = ClientBuilder::new(client).with(middleware).build();
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn override_classification<F>(mut self, classify: F) -> Self
    where
        F: Fn(&Result<Response>) -> Option<Classification> + Send + Sync + 'static,
    {
        self.custom_classifier = Some(Arc::new(classify));
        self
    }
}

#[async_trait::async_trait]
impl Middleware for PipelineMiddleware {
    async fn handle(
        &self,
        request: Request,
        extensions: &mut Extensions,
        next: Next<'_>,
    ) -> Result<Response> {
        let pipeline = match &self.pipelines {
            Pipelines::Single(pipeline) => pipeline,
            Pipelines::PerHost(hosts) => &hosts.get(&request.url().origin().ascii_serialization()),
        };
        let options = extensions
            .get::<CallOptions>()
            .copied()
            .unwrap_or_default()
            .or_idempotent(is_idempotent(request.method(), request.headers()))
            .enforce_deadline(pipeline);

        let extensions = Mutex::new(extensions);
        let last_failure = Mutex::new(None);
        let classifier = ResponseClassifier {
            method: request.method().clone(),
            custom: self.custom_classifier.as_deref(),
            last_failure: &last_failure,
        };

        let attempts = AttemptFactory {
            request: Some(request),
            extensions: &extensions,
            last_failure: &last_failure,
            next,
            pipeline_name: pipeline.name(),
        };

        let result = CallFuture::new(pipeline, options, classifier, attempts)
            .open()
            .await;
        let result = result.map(|(response, call)| until_body_ends(response, call));
        result.map_err(|error| match error {
            CallError::Inner(Error::Middleware(mut error), outcome, reason) => {
                // An inner pipeline knows nothing of this one's earlier attempts.
                if outcome == Outcome::Unknown
                    && let Some(rejected) = error.downcast_mut::<Rejected>()
                {
                    rejected.outcome = outcome;
                }
                Error::Middleware(CallError::Inner(error, outcome, reason).flatten())
            }
            // Wrapping it to add the reason would make `is_timeout` and `is_connect` false.
            CallError::Inner(error @ Error::Reqwest(_), ..) => error,
            CallError::Rejected(rejected, last_error) => {
                let last_failure = last_failure.into_inner().map(Error::Reqwest);
                let last_error = last_error.map(|error| *error);
                rejection_error(rejected, last_failure.or(last_error))
            }
        })
    }
}

impl fmt::Debug for PipelineMiddleware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PipelineMiddleware")
            .field("pipelines", &self.pipelines)
            .finish_non_exhaustive()
    }
}
