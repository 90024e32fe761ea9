//! A server whose handlers do what the text of the request says.

use std::future::{Future, pending};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use greenroom::prelude::*;
use greenroom::resilience::grpc::{GrpcServerLayer, RETRY_PUSHBACK};
use greenroom::resilience::pipeline::PipelineBuilder;
use greenroom::resilience::{BulkheadConfig, CircuitBreakerConfig, Deadline, Pipeline};
use http::{HeaderMap, HeaderValue};
use tokio::time::{Instant, sleep, timeout};
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status, Streaming};
use tower::util::MapRequestLayer;
use tower::{ServiceBuilder, ServiceExt};

use crate::proto::Message;
use crate::proto::echo_client::EchoClient;
use crate::proto::echo_server::{Echo, EchoServer};

/// Long enough that it never elapses in a passing test.
pub(crate) const LONG: Duration = Duration::from_secs(30);
/// A timeout that a test waits for. Long enough for a handler to start on a loaded machine.
pub(crate) const SHORT: Duration = Duration::from_millis(500);

pub(crate) fn pipeline(policies: impl FnOnce(PipelineBuilder) -> PipelineBuilder) -> Pipeline {
    let builder = policies(Pipeline::builder("secret-name"));
    builder.build().expect("the pipeline is valid")
}

pub(crate) fn one_at_a_time() -> BulkheadConfig {
    BulkheadConfig::max_concurrent_calls(1).max_queued(0)
}

/// Returns a breaker that counts calls without opening.
pub(crate) fn counter() -> CircuitBreakerConfig {
    CircuitBreakerConfig::failure_rate(1.0).min_calls(100)
}

/// Returns the numbers of recorded and of failed calls.
pub(crate) fn counts(pipeline: &Pipeline) -> (u32, u32) {
    let breaker = pipeline.snapshot().breaker.expect("there is a breaker");
    (breaker.window.calls, breaker.window.failed)
}

pub(crate) fn permits_in_use(pipeline: &Pipeline) -> usize {
    let bulkhead = pipeline.snapshot().bulkhead;
    bulkhead.expect("there is a bulkhead").in_use
}

pub(crate) async fn within<F: Future>(future: F) -> F::Output {
    timeout(LONG, future).await.expect("the wait should end")
}

pub(crate) fn message(text: impl Into<String>) -> Message {
    Message { text: text.into() }
}

pub(crate) fn pushback(status: &Status) -> Option<&str> {
    status
        .metadata()
        .get(RETRY_PUSHBACK.as_str())?
        .to_str()
        .ok()
}

/// Returns the milliseconds until the current deadline.
fn remaining() -> String {
    let millis = Deadline::current().map(|deadline| deadline.remaining().as_millis());
    millis.map_or_else(|| "none".into(), |millis| millis.to_string())
}

#[derive(Default)]
struct Observer;

#[actor]
impl Observer {
    #[message]
    #[expect(clippy::unused_self, reason = "a message handler takes the actor")]
    fn remaining(&mut self) -> String {
        remaining()
    }
}

#[derive(Clone, Default)]
pub(crate) struct Handlers {
    started: Arc<AtomicUsize>,
}

impl Handlers {
    async fn run(text: &str) -> Result<Message, Status> {
        let (command, argument) = text.split_once(' ').unwrap_or((text, ""));
        match command {
            "hang" => pending().await,
            "panic" => std::panic::resume_unwind(Box::new("requested")),
            "remaining" => Ok(message(remaining())),
            "slow" => {
                sleep(Duration::from_millis(50)).await;
                Err(Status::internal("slow"))
            }
            "fail" => {
                let code = Code::from_i32(argument.parse().expect("the code is a number"));
                let mut status = Status::with_details(code, "own text", "own details".into());
                let metadata = status.metadata_mut().as_mut();
                metadata.insert(RETRY_PUSHBACK, HeaderValue::from(7));
                Err(status)
            }
            "expire" => {
                let deadline = Deadline::current().expect("the request has a deadline");
                let early = Duration::from_millis(argument.parse().expect("a number"));
                tokio::time::sleep_until(deadline.instant() - early).await;
                Err(Status::cancelled("a nested call timed out"))
            }
            "ask" => {
                let system = System::new("server");
                let observer = system.spawn("observer", Observer::default).await;
                let remaining = observer.expect("the actor starts").remaining().await;
                Ok(message(remaining.expect("the actor replies")))
            }
            "nested" => {
                let nested = pipeline(|nested| nested.timeout(LONG * 10));
                let call = nested.call(|| async { Ok::<_, Status>(message(remaining())) });
                Ok(call.await?)
            }
            "nested-refusal" => {
                let limit = greenroom::resilience::RateLimiterConfig::per(1, LONG);
                let nested = pipeline(|nested| nested.rate_limit(limit));
                let call = || nested.call(|| async { Ok::<_, Status>(message(text)) });
                call().await?;
                Ok(call().await?)
            }
            "forward" => {
                let client = EchoClient::connect(format!("http://{argument}")).await;
                let mut client = client.expect("the other server is running");
                Ok(client.unary(message("hello")).await?.into_inner())
            }
            _ => Ok(message(text)),
        }
    }
}

type Messages = BoxStream<'static, Result<Message, Status>>;

#[tonic::async_trait]
impl Echo for Handlers {
    type ServerStreamingStream = Messages;
    type BidirectionalStream = Messages;

    async fn unary(&self, request: Request<Message>) -> Result<Response<Message>, Status> {
        self.started.fetch_add(1, Ordering::SeqCst);
        Self::run(&request.get_ref().text).await.map(Response::new)
    }

    async fn client_streaming(
        &self,
        request: Request<Streaming<Message>>,
    ) -> Result<Response<Message>, Status> {
        self.started.fetch_add(1, Ordering::SeqCst);
        let mut messages = request.into_inner();
        let mut text = String::new();
        while let Some(next) = messages.message().await? {
            text += &next.text;
        }

        Ok(Response::new(message(text)))
    }

    /// Runs the comma-separated commands. `flood` produces messages without end.
    async fn server_streaming(
        &self,
        request: Request<Message>,
    ) -> Result<Response<Messages>, Status> {
        self.started.fetch_add(1, Ordering::SeqCst);
        let text = request.into_inner().text;
        if text == "flood" {
            let flood = stream::repeat(Ok(message("x".repeat(64 * 1024))));
            return Ok(Response::new(flood.boxed()));
        }

        let commands: Vec<_> = text.split(',').map(String::from).collect();
        let results = stream::iter(commands).then(|command| async move {
            // Sends what precedes this command first.
            sleep(Duration::from_millis(1)).await;
            Self::run(&command).await
        });
        Ok(Response::new(results.boxed()))
    }

    async fn bidirectional(
        &self,
        request: Request<Streaming<Message>>,
    ) -> Result<Response<Messages>, Status> {
        self.started.fetch_add(1, Ordering::SeqCst);
        Ok(Response::new(request.into_inner().boxed()))
    }
}

pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    pub(crate) channel: Channel,
    handlers: Handlers,
    requests: Arc<Mutex<Vec<(Instant, HeaderMap)>>>,
}

impl Server {
    pub(crate) async fn start(pipeline: &Pipeline) -> Self {
        Self::with_layer(pipeline.grpc_server_layer()).await
    }

    pub(crate) async fn with_layer(layer: GrpcServerLayer) -> Self {
        let handlers = Handlers::default();
        let requests = Arc::<Mutex<Vec<_>>>::default();
        let log = Arc::clone(&requests);
        let record = MapRequestLayer::new(move |request: http::Request<Body>| {
            let mut log = log.lock().expect("the lock is not poisoned");
            log.push((Instant::now(), request.headers().clone()));
            request
        });
        let (incoming, address) = listen();

        let router = tonic::transport::Server::builder()
            .layer(record)
            .layer(layer)
            .add_service(EchoServer::new(handlers.clone()));
        tokio::spawn(router.serve_with_incoming(incoming));

        let channel = connect(address).await;
        Self {
            address,
            channel,
            handlers,
            requests,
        }
    }

    pub(crate) fn client(&self) -> EchoClient<Channel> {
        EchoClient::new(self.channel.clone())
    }

    pub(crate) async fn unary(&self, text: &str) -> Result<String, Status> {
        let response = within(self.client().unary(message(text))).await?;
        Ok(response.into_inner().text)
    }

    pub(crate) async fn stream(&self, text: &str) -> Streaming<Message> {
        let response = within(self.client().server_streaming(message(text))).await;
        response.expect("the stream starts").into_inner()
    }

    /// Sends `grpc_timeout` without tonic's channel, whose own timer would end the call.
    pub(crate) async fn with_timeout(
        &self,
        grpc_timeout: &str,
        text: &str,
        is_streaming: bool,
    ) -> (Vec<String>, Option<Status>) {
        let value = HeaderValue::from_str(grpc_timeout).expect("the value is a valid header");
        let origin = format!("http://{}", self.address);

        let http = reqwest::Client::builder()
            .no_proxy()
            .http2_prior_knowledge();
        let http = ServiceBuilder::new()
            .map_request(move |request: http::Request<Body>| {
                let chunks = |body| axum::body::Body::new(body).into_data_stream();
                let mut request = request.map(|body| reqwest::Body::wrap_stream(chunks(body)));
                request.headers_mut().insert("grpc-timeout", value.clone());
                reqwest::Request::try_from(request).expect("the request is valid")
            })
            .service(http.build().expect("the client is valid"))
            .map_response(http::Response::<reqwest::Body>::from);

        let mut client = EchoClient::with_origin(http, origin.parse().expect("a valid URI"));
        if is_streaming {
            return match within(client.server_streaming(message(text))).await {
                Ok(response) => read(response.into_inner()).await,
                Err(status) => (Vec::new(), Some(status)),
            };
        }

        match within(client.unary(message(text))).await {
            Ok(response) => (vec![response.into_inner().text], None),
            Err(status) => (Vec::new(), Some(status)),
        }
    }

    /// Returns the number of times that a handler was called.
    pub(crate) fn started(&self) -> usize {
        self.handlers.started.load(Ordering::SeqCst)
    }

    /// Returns the arrival time and headers of each request, including refused ones.
    pub(crate) fn requests(&self) -> Vec<(Instant, HeaderMap)> {
        let requests = self.requests.lock();
        requests.expect("the lock is not poisoned").clone()
    }
}

pub(crate) fn listen() -> (TcpIncoming, SocketAddr) {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
    let address = incoming.local_addr().expect("the socket is bound");
    (incoming.with_nodelay(Some(true)), address)
}

pub(crate) async fn connect(address: SocketAddr) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{address}")).expect("a valid URI");
    endpoint.connect().await.expect("the server is running")
}

/// Returns the texts of a stream, and its status unless that is `OK`.
pub(crate) async fn read(mut stream: Streaming<Message>) -> (Vec<String>, Option<Status>) {
    let mut texts = Vec::new();
    loop {
        match within(stream.message()).await {
            Ok(Some(message)) => texts.push(message.text),
            end => return (texts, end.err()),
        }
    }
}
