//! [`DedupLayer`]: shares one response among requests with the same key.

use std::fmt;
use std::future::{Future, poll_fn};
use std::hash::Hash;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tower_layer::Layer;
use tower_service::Service;

#[cfg(feature = "local-cache")]
use crate::cache::Cache;
use crate::coalesce::SingleFlight;

/// A source of shared responses by key. Implemented by [`SingleFlight`] and by `Cache` (feature
/// `local-cache`).
pub trait ResponseSource<K, T, E>: Send + Sync + 'static {
    /// Returns the cached result for `key` or that of an in-flight call with the same key. Runs
    /// `call` if there is neither.
    fn get_or_call<F, Fut>(&self, key: &K, call: F) -> impl Future<Output = Result<T, E>> + Send
    where
        F: FnOnce() -> Fut + Send,
        Fut: Future<Output = Result<T, E>> + Send;
}

/// A layer that sends only one of several requests with the same key, and returns its response to
/// all of them. Created by [`SingleFlight::layer`] or `Cache::layer`.
///
/// Responses and errors are cloned, so streaming bodies are not supported. Each request allocates
/// one boxed future, which is negligible compared with the call itself.
#[must_use = "a layer does nothing until it is applied to a service"]
pub struct DedupLayer<A, F> {
    source: Arc<A>,
    key_fn: F,
}

#[cfg(feature = "tower")]
impl<K, T, E> SingleFlight<K, Result<T, E>>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + 'static,
{
    /// Returns a [layer](crate::tower) that coalesces requests: a request shares the response of an
    /// in-flight request with the same key.
    ///
    /// `key_fn` returns the key of a request, or `None` to send the request separately, for example
    /// if it has side effects.
    pub fn layer<Req, F: Fn(&Req) -> Option<K>>(
        self: &Arc<Self>,
        key_fn: F,
    ) -> DedupLayer<Self, F> {
        let source = Arc::clone(self);
        DedupLayer { source, key_fn }
    }
}

impl<K, T, E> ResponseSource<K, T, E> for SingleFlight<K, Result<T, E>>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + 'static,
{
    async fn get_or_call<F, Fut>(&self, key: &K, call: F) -> Result<T, E>
    where
        F: FnOnce() -> Fut + Send,
        Fut: Future<Output = Result<T, E>> + Send,
    {
        self.call(key, call).await
    }
}

#[cfg(feature = "local-cache")]
#[cfg(feature = "tower")]
impl<K, T, E> Cache<K, T, E>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + 'static,
{
    /// Returns a [layer](crate::tower) that serves requests from this cache, and calls the inner
    /// service on a miss.
    ///
    /// `key_fn` returns the key of a request, or `None` to bypass the cache, for example if the
    /// request has side effects.
    pub fn layer<Req, F: Fn(&Req) -> Option<K>>(
        self: &Arc<Self>,
        key_fn: F,
    ) -> DedupLayer<Self, F> {
        let source = Arc::clone(self);
        DedupLayer { source, key_fn }
    }
}

#[cfg(feature = "local-cache")]
impl<K, T, E> ResponseSource<K, T, E> for Cache<K, T, E>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + 'static,
{
    async fn get_or_call<F, Fut>(&self, key: &K, call: F) -> Result<T, E>
    where
        F: FnOnce() -> Fut + Send,
        Fut: Future<Output = Result<T, E>> + Send,
    {
        self.get_or_call(key, call).await
    }
}

impl<S, A, F: Clone> Layer<S> for DedupLayer<A, F> {
    type Service = DedupService<S, A, F>;

    fn layer(&self, inner: S) -> Self::Service {
        let layer = self.clone();
        DedupService { inner, layer }
    }
}

impl<A, F: Clone> Clone for DedupLayer<A, F> {
    fn clone(&self) -> Self {
        Self {
            source: Arc::clone(&self.source),
            key_fn: self.key_fn.clone(),
        }
    }
}

impl<A: fmt::Debug, F> fmt::Debug for DedupLayer<A, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DedupLayer").field(&self.source).finish()
    }
}

/// A service that shares responses among requests with the same key. Created by [`DedupLayer`].
///
/// The service is always ready. Each request gets a clone of the inner service, and the response
/// future waits for that clone to become ready.
#[derive(Debug)]
pub struct DedupService<S, A, F> {
    inner: S,
    layer: DedupLayer<A, F>,
}

impl<S: Clone, A, F: Clone> Clone for DedupService<S, A, F> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            layer: self.layer.clone(),
        }
    }
}

impl<S, Req, A, F, K> Service<Req> for DedupService<S, A, F>
where
    S: Service<Req, Response: Send, Error: Send, Future: Send> + Clone + Send + 'static,
    Req: Send + 'static,
    A: ResponseSource<K, S::Response, S::Error>,
    F: Fn(&Req) -> Option<K>,
    K: Send + Sync + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Req) -> Self::Future {
        let source = Arc::clone(&self.layer.source);
        let key = (self.layer.key_fn)(&request);
        let call = send(self.inner.clone(), request);
        Box::pin(async move {
            match key {
                Some(key) => source.get_or_call(&key, || call).await,
                None => call.await,
            }
        })
    }
}

async fn send<S: Service<Req>, Req>(mut service: S, request: Req) -> Result<S::Response, S::Error> {
    poll_fn(|cx| service.poll_ready(cx)).await?;
    service.call(request).await
}
