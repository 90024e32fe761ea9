//! [`AttemptFactory`]: creates the attempts of one gRPC call.

use std::future::{Future, pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ::http::request::Parts;
use ::http::{HeaderMap, HeaderName, Request, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::task::yield_now;
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;

use super::attempt_failure::{BoxError, ClassifyCode, Failure};
use super::layer::GrpcClientLayer;
use super::replay_buffer::{Reader, Replay};
use crate::classification::Classification;
use crate::deadline::Deadline;
use crate::grpc::status_mapping::status_code;
use crate::grpc::{GRPC_TIMEOUT, Pushback, encode_timeout};
use crate::pipeline::{CallError, MakeAttempt};

/// The request header that counts the attempts sent before this one (gRFC A6).
const PREVIOUS_ATTEMPTS: HeaderName = HeaderName::from_static("grpc-previous-rpc-attempts");

/// A server's `DEADLINE_EXCEEDED` in the last 1/20 of an attempt's timeout counts as that timeout
/// expiring. It can come early because each server layer on the call's path shortens the timeout by
/// 1%.
const MARGIN_DIVISOR: u32 = 20;

/// The response of the attempt that finishes the call.
pub(super) struct Answer {
    pub(super) response: Response<Body>,
    /// The attempt, which keeps sending the request stream until it is dropped.
    pub(super) attempt: Attempt,
}

/// A factory that creates the first attempt, the retries and the hedges of one gRPC call.
pub(super) struct AttemptFactory<S> {
    channel: S,
    call: Arc<SharedCall>,
}

/// The data that the attempts of one call share.
struct SharedCall {
    head: Parts,
    replay: Replay,
    classify: Arc<ClassifyCode>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The number of attempts passed to the channel.
    sent: u32,
    /// The number of attempts that had been passed to the channel when the latest retry started.
    sent_before_retry: u32,
    /// Whether the server has forbidden further attempts.
    stopped: bool,
    /// When the server's latest pushback delay ends. No hedged attempt starts before then. Each
    /// retry clears it.
    pushback_until: Option<Deadline>,
}

impl<S> AttemptFactory<S> {
    pub(super) fn new(channel: S, request: Request<Body>, layer: &GrpcClientLayer) -> Self {
        let (head, body) = request.into_parts();
        let call = Arc::new(SharedCall {
            head,
            replay: Replay::new(body, layer.max_replay_bytes),
            classify: Arc::clone(&layer.classify),
            progress: Mutex::default(),
        });
        Self { channel, call }
    }
}

impl<S, B> MakeAttempt<Answer, Failure> for AttemptFactory<S>
where
    S: Service<Request<Body>, Response = Response<B>> + Clone + Send + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Future = Pin<Box<dyn Future<Output = Result<Answer, Failure>> + Send>>;

    fn make_attempt(&mut self, number: u32, _: impl FnOnce() -> bool) -> Self::Future {
        let mut channel = self.channel.clone();
        let deadline = Deadline::current();
        let attempt = Attempt {
            call: Arc::clone(&self.call),
            reader: self.call.replay.reader(number),
            deadline,
            margin: deadline.map_or(Duration::ZERO, |deadline| {
                deadline.remaining() / MARGIN_DIVISOR
            }),
        };

        Box::pin(async move {
            let request = || attempt.request();
            let send = async move {
                poll_fn(|cx| channel.poll_ready(cx).map_err(Into::into)).await?;
                let response = channel.call(request()).await.map_err(Into::into)?;
                Ok(response.map(Body::new))
            };

            let response = attempt.run(send).await?;
            Ok(Answer { response, attempt })
        })
    }

    fn reclaim(&mut self, _: Pin<&mut Self::Future>) -> bool {
        let progress = self.call.progress.lock();
        progress.sent > progress.sent_before_retry
    }

    fn can_retry(&self) -> bool {
        let progress = self.call.progress.lock();
        // The pipeline delays a retry by the pushback, but starts hedged attempts on a schedule.
        let is_early_hedge = self.call.replay.readers() > 0
            && progress.pushback_until.is_some_and(|end| !end.is_expired());

        !progress.stopped && !is_early_hedge && self.call.replay.can_replay()
    }

    fn on_retry(&mut self, _: CallError<Failure>) {
        let mut progress = self.call.progress.lock();
        progress.sent_before_retry = progress.sent;
        progress.pushback_until = None;
    }
}

/// One attempt of a gRPC call. It lasts from waiting for the channel to be ready until the final
/// status arrives.
pub(super) struct Attempt {
    call: Arc<SharedCall>,
    reader: Reader,
    /// When the pipeline cancels this attempt: the earliest of the caller's deadline and those
    /// timeouts of the pipeline that cover the response stream.
    deadline: Option<Deadline>,
    /// How long before `deadline` a server's `DEADLINE_EXCEEDED` counts as `deadline` expiring.
    margin: Duration,
}

impl Attempt {
    /// Creates the HTTP request of this attempt. Called once the channel is ready, so
    /// `grpc-timeout` excludes that wait.
    fn request(&self) -> Request<Body> {
        let mut head = self.call.head.clone();
        if let Some(deadline) = self.deadline {
            let timeout = encode_timeout(deadline.remaining());
            head.headers.insert(GRPC_TIMEOUT, timeout);
        }

        let mut progress = self.call.progress.lock();
        // A server that forwards its request's metadata must not forward its client's count.
        match progress.sent {
            0 => head.headers.remove(PREVIOUS_ATTEMPTS),
            sent => head.headers.insert(PREVIOUS_ATTEMPTS, sent.into()),
        };
        progress.sent += 1;

        Request::from_parts(head, self.reader.body())
    }

    /// Runs the attempt until it has response headers. Fails early if another attempt is chosen to
    /// finish the call.
    async fn run(
        &self,
        send: impl Future<Output = Result<Response<Body>, BoxError>>,
    ) -> Result<Response<Body>, Failure> {
        let mut exchange = pin!(async {
            match self.exchange(send).await {
                Ok(response) => Ok(response),
                Err(failure) => Err(self.on_failure(failure).await),
            }
        });

        poll_fn(|cx| {
            if self.reader.is_superseded() {
                return Poll::Ready(Err(superseded()));
            }
            exchange.as_mut().poll(cx)
        })
        .await
    }

    async fn exchange(
        &self,
        send: impl Future<Output = Result<Response<Body>, BoxError>>,
    ) -> Result<Response<Body>, Failure> {
        let classify = &self.call.classify;
        let mut response = send
            .await
            .map_err(|error| Failure::from_channel_error(error, &**classify))?;
        if status_code(response.headers()).is_some() {
            self.check_status(response.headers_mut())?;
            return Ok(response);
        }

        let response = Failure::check_http(response)?;
        if !self.reader.commit() {
            return Err(superseded());
        }

        Ok(response)
    }

    /// Returns an error unless the status in `trailers` is `OK`.
    pub(super) fn check_status(&self, trailers: &mut HeaderMap) -> Result<(), Failure> {
        Failure::check(trailers, &*self.call.classify)
    }

    /// Closes this attempt's request body, and returns the cause of `failure`.
    ///
    /// A failure that is not retryable is returned unchanged. Otherwise, the first match applies:
    ///
    /// 1. If the caller's request stream failed, returns that error, classified as `Ignored`.
    /// 2. If the attempt's deadline has expired (or is within `margin`, for `DEADLINE_EXCEEDED`),
    ///    returns `None`. The caller must wait for the pipeline to report its own timeout.
    /// 3. Returns `failure`.
    pub(super) fn close(&self, failure: Failure) -> Option<Failure> {
        self.reader.close();
        if !failure.classification.is_transient() {
            return Some(failure);
        }

        if let Some(status) = self.call.replay.source_error() {
            return Some(Failure::new(status, Classification::Ignored));
        }

        // The channel and the server also enforce `grpc-timeout`, with other codes or slightly
        // early. The result must not depend on whose timer fires first.
        let margin = match failure.status.code() {
            Code::DeadlineExceeded => self.margin,
            _ => Duration::ZERO,
        };
        let is_expiring = |deadline: Deadline| deadline.remaining() <= margin;
        (!self.deadline.is_some_and(is_expiring)).then_some(failure)
    }

    /// Ends an attempt that has no response, and returns the failure to report to the pipeline.
    ///
    /// Records the server's pushback for later attempts. A retryable failure without a pushback
    /// gets the rest of any delay that another attempt received.
    async fn on_failure(&self, failure: Failure) -> Failure {
        let failure = self.close(failure);
        self.end_superseded_attempts().await;

        let Some(mut failure) = failure else {
            return pending().await;
        };
        if !failure.classification.is_transient() {
            return failure;
        }

        let mut progress = self.call.progress.lock();
        match (failure.pushback, progress.pushback_until) {
            (Some(Pushback::Stop), _) => progress.stopped = true,
            (Some(Pushback::After(delay)), _) => {
                progress.pushback_until = Some(Deadline::after(delay));
            }
            // The retry must also wait for the pushback that another hedged attempt received.
            (None, Some(end)) if !end.is_expired() => {
                failure.pushback = Some(Pushback::After(end.remaining()));
            }
            (None, _) => {}
        }

        failure
    }

    /// If this attempt was chosen to finish the call, yields until the pipeline has polled the
    /// other attempts, which makes them fail. This attempt must end last, because the pipeline
    /// returns the last failure.
    async fn end_superseded_attempts(&self) {
        while self.reader.supersedes_others() {
            yield_now().await;
        }
    }
}

/// Returns a placeholder failure for an attempt that is no longer needed, such as one that lost to
/// another attempt. The caller never sees it.
fn superseded() -> Failure {
    let status = Status::cancelled("attempt is no longer needed");
    Failure::new(status, Classification::Refused)
}
