//! [`GrpcClientLayer`]: the settings of a gRPC client.

use std::fmt;
use std::sync::Arc;

use tonic::Code;
use tower_layer::Layer;

use super::attempt_failure::ClassifyCode;
use super::service::GrpcClient;
use crate::classification::Classification;
use crate::grpc::{Pushback, classify_code};
use crate::pipeline::{CallOptions, Pipeline};

/// The default size of the replay buffer, which is also that of gRPC's C core.
const DEFAULT_MAX_REPLAY_BYTES: usize = 256 * 1024;

/// A tower layer that sends the calls of a tonic client through a [`Pipeline`]. Created by
/// [`Pipeline::grpc_client_layer`]; see the [module documentation](super).
#[derive(Clone)]
#[must_use = "a layer does nothing until it is applied to a channel"]
pub struct GrpcClientLayer {
    pub(super) pipeline: Pipeline,
    pub(super) options: Arc<dyn Fn(&str) -> CallOptions + Send + Sync>,
    pub(super) classify: Arc<ClassifyCode>,
    pub(super) max_replay_bytes: usize,
}

#[cfg(feature = "tonic")]
impl Pipeline {
    /// Wraps a tonic `channel` in this pipeline, with the default settings. Pass the result to the
    /// `new` function of a generated client; see [`grpc::client`](crate::grpc::client).
    pub fn grpc_client<S>(&self, channel: S) -> GrpcClient<S> {
        self.grpc_client_layer().service(channel)
    }

    /// Returns a layer that wraps tonic channels in this pipeline. Use it instead of
    /// [`grpc_client`](Self::grpc_client) to change the settings, or in a tower stack.
    pub fn grpc_client_layer(&self) -> GrpcClientLayer {
        GrpcClientLayer {
            pipeline: self.clone(),
            options: Arc::new(|_| CallOptions::new()),
            classify: Arc::new(classify_code),
            max_replay_bytes: DEFAULT_MAX_REPLAY_BYTES,
        }
    }
}

impl GrpcClientLayer {
    /// Sets a closure that returns the [`CallOptions`] of a method, such as its idempotency, given
    /// its path: `/package.Service/Method`. Default: [`CallOptions::new`] for every method.
    ///
    /// The closure is not called for a request that has `CallOptions` in its extensions.
    pub fn options(
        mut self,
        options: impl Fn(&str) -> CallOptions + Send + Sync + 'static,
    ) -> Self {
        self.options = Arc::new(options);
        self
    }

    /// Sets the closure that classifies the error codes sent by the server. Default:
    /// [`classify_code`].
    ///
    /// It is not called for `OK`, client-side timeouts, transport errors or responses that are not
    /// gRPC.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::{Classification, Pipeline, grpc};
    /// use tonic::Code;
    ///
    /// let shop = Pipeline::builder("shop").build()?;
    /// let layer = shop.grpc_client_layer().classify(|code, pushback| match code {
    ///     Code::Aborted => Classification::Conflict, // This server has rolled the call back.
    ///     _ => grpc::classify_code(code, pushback),
    /// });
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn classify(
        mut self,
        classify: impl Fn(Code, Option<Pushback>) -> Classification + Send + Sync + 'static,
    ) -> Self {
        self.classify = Arc::new(classify);
        self
    }

    /// Sets how many bytes of encoded request messages each call keeps for further attempts. A call
    /// that has sent more is neither retried nor hedged. Default: 256 KiB, as in gRPC's C core.
    pub const fn max_replay_bytes(mut self, bytes: usize) -> Self {
        self.max_replay_bytes = bytes;
        self
    }

    /// Wraps `channel` in a client that sends its calls through the pipeline, like
    /// [`Layer::layer`].
    pub const fn service<S>(self, channel: S) -> GrpcClient<S> {
        GrpcClient {
            channel,
            layer: self,
        }
    }
}

impl<S> Layer<S> for GrpcClientLayer {
    type Service = GrpcClient<S>;

    fn layer(&self, channel: S) -> GrpcClient<S> {
        self.clone().service(channel)
    }
}

impl fmt::Debug for GrpcClientLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrpcClientLayer")
            .field("pipeline", &self.pipeline.name())
            .field("max_replay_bytes", &self.max_replay_bytes)
            .finish_non_exhaustive()
    }
}
