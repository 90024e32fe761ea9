//! [`GrpcServerLayer`]: configures how a pipeline applies to incoming gRPC calls.

use std::fmt;
use std::sync::Arc;

use ::http::request::Parts;
use tonic::Code;

use crate::classification::Classification;
use crate::grpc::status_mapping::classify_code;
use crate::pipeline::{CallOptions, Pipeline};

/// The path prefix of the standard health checking service.
const HEALTH_SERVICE: &str = "/grpc.health.v1.Health/";

type RequestFn<T> = Arc<dyn Fn(&Parts) -> T + Send + Sync>;

/// A tower layer that applies a [`Pipeline`] to the calls that a gRPC server receives. Created by
/// [`Pipeline::grpc_server_layer`], and described in `docs/resilience/grpc.md#servers` in the
/// repository.
///
/// All services created from the layer share the pipeline's state, so a limit applies across all
/// connections.
#[derive(Clone)]
#[must_use = "a layer does nothing until it is applied to a service"]
pub struct GrpcServerLayer {
    pub(super) pipeline: Pipeline,
    /// The pipeline of exempt requests, which has no policies.
    pub(super) unrestricted: Pipeline,
    pub(super) options: RequestFn<CallOptions>,
    pub(super) is_exempt: RequestFn<bool>,
    pub(super) classify: Arc<dyn Fn(Code) -> Classification + Send + Sync>,
}

#[cfg(feature = "tonic")]
impl Pipeline {
    /// Returns a layer that applies this pipeline to the calls that a [gRPC server](crate::grpc)
    /// receives. Pass it to `layer` on tonic's server builder, or apply it to a single service.
    pub fn grpc_server_layer(&self) -> GrpcServerLayer {
        GrpcServerLayer {
            pipeline: self.clone(),
            unrestricted: self.without_policies(),
            options: Arc::new(|_| CallOptions::new()),
            is_exempt: Arc::new(|request| request.uri.path().starts_with(HEALTH_SERVICE)),
            classify: Arc::new(|code| classify_code(code, None)),
        }
    }
}

impl GrpcServerLayer {
    /// Sets a closure that returns the [`CallOptions`] of each request, such as its cost,
    /// criticality and timeout. The request's path is `/package.Service/Method`.
    pub fn options(
        mut self,
        options: impl Fn(&Parts) -> CallOptions + Send + Sync + 'static,
    ) -> Self {
        self.options = Arc::new(options);
        self
    }

    /// Lets the requests for which `is_exempt` returns `true` bypass the pipeline, in addition to
    /// those that already do. The client's deadline still applies to them.
    ///
    /// Default: the calls of `grpc.health.v1.Health`, because a server that refuses health checks
    /// under load is restarted or removed, which increases the load on the others.
    pub fn exempt(mut self, is_exempt: impl Fn(&Parts) -> bool + Send + Sync + 'static) -> Self {
        let was_exempt = self.is_exempt;
        self.is_exempt = Arc::new(move |request| was_exempt(request) || is_exempt(request));
        self
    }

    /// Sets the closure that decides which of the handlers' codes the policies count as failures.
    /// It does not change what the client receives. Default: [`classify_code`].
    pub fn classify(
        mut self,
        classify: impl Fn(Code) -> Classification + Send + Sync + 'static,
    ) -> Self {
        self.classify = Arc::new(classify);
        self
    }
}

impl fmt::Debug for GrpcServerLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrpcServerLayer")
            .field("pipeline", &self.pipeline.name())
            .finish_non_exhaustive()
    }
}
