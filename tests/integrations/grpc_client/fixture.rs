//! A tonic server whose calls the test answers one by one, and clients for it.
//!
//! An attempt that a test does not expect is never answered, so the test fails in [`within`].

use std::net::SocketAddr;
use std::time::Duration;

use futures::stream::{self, BoxStream, Stream, StreamExt};
use greenroom::resilience::grpc::GrpcClient;
use greenroom::resilience::pipeline::PipelineBuilder;
use greenroom::resilience::{CircuitBreakerConfig, Jitter, Pipeline, RetryConfig};
use greenroom::unstable::resilience::parse_timeout;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time;
use tonic::metadata::MetadataMap;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{self, Channel, Endpoint};
use tonic::{IntoRequest, Request, Response, Status, Streaming};
use tower::Layer;

use crate::proto::Message;
use crate::proto::echo_client::EchoClient;
use crate::proto::echo_server::{Echo, EchoServer};

/// A duration that only [`skip`] lets pass.
pub(crate) const MINUTE: Duration = Duration::from_secs(60);

pub(crate) type Client = EchoClient<GrpcClient<Channel>>;
type Messages = BoxStream<'static, Result<Message, Status>>;

pub(crate) async fn within<F: Future>(future: F) -> F::Output {
    let result = time::timeout(Duration::from_secs(20), future).await;
    result.expect("the step finishes within 20 s")
}

/// Moves the clock of the client and the server forward.
pub(crate) async fn skip(duration: Duration) {
    time::pause();
    time::advance(duration).await;
    time::resume();
}

pub(crate) fn message(text: &str) -> Message {
    Message { text: text.into() }
}

/// Returns a stream and the sender that feeds it.
pub(crate) fn feed<T: Send + 'static>() -> (mpsc::UnboundedSender<T>, impl Stream<Item = T>) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let items = stream::poll_fn(move |cx| receiver.poll_recv(cx));
    (sender, items)
}

pub(crate) fn with_pushback(mut status: Status, millis: &'static str) -> Status {
    let value = millis.parse().expect("the pushback is ASCII");
    status
        .metadata_mut()
        .insert("grpc-retry-pushback-ms", value);
    status
}

pub(crate) fn retry(delay: Duration) -> RetryConfig {
    let retry = RetryConfig::constant(delay).jitter(Jitter::None);
    retry.max_attempts(3).no_budget()
}

/// Returns a builder with a fast retry and a breaker that counts calls but stays closed.
pub(crate) fn retrying() -> PipelineBuilder {
    Pipeline::builder("echo")
        .retry(retry(Duration::from_millis(1)))
        .circuit_breaker(counting_breaker())
        .non_idempotent()
}

pub(crate) fn counting() -> PipelineBuilder {
    Pipeline::builder("echo").circuit_breaker(counting_breaker())
}

pub(crate) fn counting_breaker() -> CircuitBreakerConfig {
    let window = greenroom::resilience::breaker::Window::Calls(100);
    CircuitBreakerConfig::failure_rate(1.0)
        .window(window)
        .min_calls(100)
}

/// Returns how many calls the breaker recorded, and how many of them failed.
pub(crate) fn recorded(pipeline: &Pipeline) -> (u32, u32) {
    let breaker = pipeline.snapshot().breaker;
    let counts = breaker.expect("the pipeline has a breaker").window;
    (counts.calls, counts.failed)
}

pub(crate) fn endpoint(address: SocketAddr) -> Endpoint {
    Endpoint::from_shared(format!("http://{address}")).expect("the URL is valid")
}

pub(crate) fn client(pipeline: &Pipeline, address: SocketAddr) -> Client {
    EchoClient::new(pipeline.grpc_client(endpoint(address).connect_lazy()))
}

/// A call that runs while the test acts as the server.
pub(crate) struct Running<T>(JoinHandle<Result<Response<T>, Status>>);

impl<T: Send + 'static> Running<T> {
    pub(crate) fn spawn(
        call: impl Future<Output = Result<Response<T>, Status>> + Send + 'static,
    ) -> Self {
        Self(tokio::spawn(call))
    }

    async fn result(self) -> Result<Response<T>, Status> {
        within(self.0).await.expect("the call does not panic")
    }

    pub(crate) async fn response(self) -> T {
        self.result().await.expect("the call succeeds").into_inner()
    }

    pub(crate) async fn error(self) -> Status {
        self.result().await.map(drop).expect_err("the call fails")
    }
}

pub(crate) fn unary(client: &Client, request: impl IntoRequest<Message>) -> Running<Message> {
    let mut client = client.clone();
    let request = request.into_request();
    Running::spawn(async move { client.unary(request).await })
}

pub(crate) fn subscribe(
    client: &Client,
    request: impl IntoRequest<Message>,
) -> Running<Streaming<Message>> {
    let mut client = client.clone();
    let request = request.into_request();
    Running::spawn(async move { client.server_streaming(request).await })
}

pub(crate) fn upload(client: &Client) -> (mpsc::UnboundedSender<Message>, Running<Message>) {
    let mut client = client.clone();
    let (sender, messages) = feed();
    let call = async move { client.client_streaming(messages).await };
    (sender, Running::spawn(call))
}

pub(crate) fn chat(
    client: &Client,
) -> (mpsc::UnboundedSender<Message>, Running<Streaming<Message>>) {
    let mut client = client.clone();
    let (sender, messages) = feed();
    let call = async move { client.bidirectional(messages).await };
    (sender, Running::spawn(call))
}

/// Returns the text of the next response message.
pub(crate) async fn read(stream: &mut Streaming<Message>) -> Result<Option<String>, Status> {
    Ok(within(stream.message()).await?.map(|message| message.text))
}

pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    attempts: mpsc::UnboundedReceiver<Attempt>,
}

impl Server {
    pub(crate) fn start() -> Self {
        Self::start_with(transport::Server::builder(), None)
    }

    pub(crate) fn start_with(mut builder: transport::Server, pipeline: Option<&Pipeline>) -> Self {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
        let address = incoming.local_addr().expect("the listener is bound");
        let (sender, attempts) = mpsc::unbounded_channel();
        let echo = EchoServer::new(Handler(sender));
        let router = match pipeline {
            Some(pipeline) => builder.add_service(pipeline.grpc_server_layer().layer(echo)),
            None => builder.add_service(echo),
        };
        tokio::spawn(router.serve_with_incoming(incoming.with_nodelay(Some(true))));

        Self { address, attempts }
    }

    pub(crate) async fn next(&mut self) -> Attempt {
        let attempt = within(self.attempts.recv()).await;
        attempt.expect("the server is running")
    }
}

/// An attempt that has reached the server.
pub(crate) struct Attempt {
    metadata: MetadataMap,
    messages: Messages,
    reply: Option<oneshot::Sender<Result<Messages, Status>>>,
}

impl Attempt {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.metadata.get(name)?.to_str().ok()
    }

    pub(crate) fn timeout(&self) -> Option<Duration> {
        parse_timeout(self.metadata.as_ref()).expect("the timeout is well formed")
    }

    /// Returns the text of the next request message.
    pub(crate) async fn read(&mut self) -> Option<String> {
        Some(within(self.messages.next()).await?.ok()?.text)
    }

    /// Sends the response headers, and returns the sender of the response messages.
    pub(crate) fn open(&mut self) -> mpsc::UnboundedSender<Result<Message, Status>> {
        let (sender, messages) = feed();
        self.send(Ok(messages.boxed()));
        sender
    }

    pub(crate) fn reply(mut self, text: &str) {
        self.send(Ok(stream::iter([Ok(message(text))]).boxed()));
    }

    /// Sends a trailers-only response.
    pub(crate) fn fail(mut self, status: Status) {
        self.send(Err(status));
    }

    /// Waits until the client cancels the attempt.
    pub(crate) async fn canceled(self) {
        within(self.reply.expect("no reply was sent").closed()).await;
    }

    fn send(&mut self, result: Result<Messages, Status>) {
        let reply = self.reply.take().expect("only one reply is sent");
        drop(reply.send(result));
    }
}

struct Handler(mpsc::UnboundedSender<Attempt>);

impl Handler {
    async fn many(&self, request: Request<Messages>) -> Result<Response<Messages>, Status> {
        let (metadata, _, messages) = request.into_parts();
        let (reply, replied) = oneshot::channel();
        drop(self.0.send(Attempt {
            metadata,
            messages,
            reply: Some(reply),
        }));

        match replied.await {
            Ok(result) => result.map(Response::new),
            Err(_) => std::future::pending().await,
        }
    }

    async fn one(&self, request: Request<Messages>) -> Result<Response<Message>, Status> {
        let reply = self.many(request).await?.into_inner().next().await;
        reply.expect("the test sends a message").map(Response::new)
    }
}

fn single(message: Message) -> Messages {
    stream::iter([Ok(message)]).boxed()
}

#[tonic::async_trait]
impl Echo for Handler {
    type ServerStreamingStream = Messages;
    type BidirectionalStream = Messages;

    async fn unary(&self, request: Request<Message>) -> Result<Response<Message>, Status> {
        self.one(request.map(single)).await
    }

    async fn client_streaming(
        &self,
        request: Request<Streaming<Message>>,
    ) -> Result<Response<Message>, Status> {
        self.one(request.map(StreamExt::boxed)).await
    }

    async fn server_streaming(
        &self,
        request: Request<Message>,
    ) -> Result<Response<Messages>, Status> {
        self.many(request.map(single)).await
    }

    async fn bidirectional(
        &self,
        request: Request<Streaming<Message>>,
    ) -> Result<Response<Messages>, Status> {
        self.many(request.map(StreamExt::boxed)).await
    }
}
