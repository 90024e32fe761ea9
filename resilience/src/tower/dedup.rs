//! [`DedupLayer`]: one answer for all requests that ask the same.

use std::fmt;
use std::future::{Future, poll_fn};
use std::hash::Hash;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tower_layer::Layer;
use tower_service::Service;

#[cfg(feature = "cache")]
use crate::cache::Cache;
use crate::coalesce::SingleFlight;

/// Where answers are found by key, or made: [`SingleFlight`], and the cache of the feature `cache`.
pub trait ResponseSource<K, T, E>: Send + Sync + 'static {
    /// The answer for `key`, from `call` where there is none.
    fn get_or_call<F, Fut>(&self, key: &K, call: F) -> impl Future<Output = Result<T, E>> + Send
    where
        F: FnOnce() -> Fut + Send,
        Fut: Future<Output = Result<T, E>> + Send;
}

/// Sends one of several requests that ask the same, and gives its response to all; made by
/// [`SingleFlight::layer`] or the cache's method of that name.
///
/// Responses and errors are cloned, so a body must not be a stream. Each request costs a boxed
/// future, which is little beside a call.
#[must_use = "a layer does nothing until it is applied to a service"]
pub struct DedupLayer<A, F> {
    source: Arc<A>,
    key_fn: F,
}

impl<K, T, E> SingleFlight<K, Result<T, E>>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + 'static,
{
    /// A [layer](crate::tower) of these flights: requests of equal key that come while one is in
    /// progress share its response. `None` says that a request is sent by itself, as one that
    /// changes something.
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

#[cfg(feature = "cache")]
impl<K, T, E> Cache<K, T, E>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + 'static,
{
    /// A [layer](crate::tower) of this cache: requests are answered from it by key, and sent where
    /// it has no answer. `None` says that a request is sent by itself, as one that changes
    /// something.
    pub fn layer<Req, F: Fn(&Req) -> Option<K>>(
        self: &Arc<Self>,
        key_fn: F,
    ) -> DedupLayer<Self, F> {
        let source = Arc::clone(self);
        DedupLayer { source, key_fn }
    }
}

#[cfg(feature = "cache")]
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

/// A service whose responses are shared; made by [`DedupLayer`]. Always ready: the inner service
/// is cloned for each request that is sent, and waited for by its future.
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
