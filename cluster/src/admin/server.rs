//! [`Server`]: the listener of the admin API.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit};
use axum::middleware::from_fn_with_state;
use greenroom::AdminToken;
use greenroom::remote::TlsIdentity;
use greenroom_protocols::host::Retry;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tower::Service;

use super::auth::{Access, guard};
use super::tls::ServerTls;
use super::{peers, routes};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::error::ClusterError;

const LISTEN: &str = "admin.listen";

/// The maximum number of connections, so that they cannot use up the descriptors. A further one
/// replaces the oldest that has not shown the token, or else waits.
const MAX_CONNECTIONS: usize = 64;

/// How long a client has for the TLS handshake, and then for the headers of its request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// The most bytes in the headers of a request, and in its body. No route needs a large one.
const MAX_REQUEST_SIZE: usize = 64 << 10;

/// The pause after `accept` has failed, usually because the process is out of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A bound listener that does not accept connections yet.
pub(crate) struct Server {
    listener: TcpListener,
    address: SocketAddr,
    tls: Option<ServerTls>,
    access: Arc<Access>,
}

/// Lets the other nodes operate this one, and serves the API if there is a `server`.
pub(crate) async fn start(
    cluster: &Cluster,
    server: Option<Server>,
    token: Option<AdminToken>,
) -> Result<(), ClusterError> {
    if let Some(token) = token {
        cluster.registry().admin.token.get_or_init(|| token);
    }

    peers::publish(cluster, routes::for_peers(cluster))
        .await
        .map_err(|error| ClusterError::start("the admin agent", error))?;

    #[cfg(feature = "postgres")]
    super::operator::publish(cluster)
        .await
        .map_err(|error| ClusterError::start("the agent for operators", error))?;

    if let Some(server) = server {
        let address = server.address;
        let tls = server.tls.is_some();
        cluster.registry().admin.address.get_or_init(|| address);
        logging::info!(%address, tls, "admin API listening");

        let serve = server.run(routes::for_clients(cluster));
        cluster.tasks().spawn("admin API", serve);
    }

    Ok(())
}

#[cfg(feature = "axum")]
impl Cluster {
    /// Returns the address of the [admin API](crate::admin), or `None` unless `admin.listen` is
    /// set. Use it to find the port if that key has port 0.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.registry().admin.address.get().copied()
    }
}

impl Server {
    /// Validates the `admin` keys and binds the address. Returns `None` if there is none.
    pub(crate) async fn bind(
        config: &Config,
        identity: Option<TlsIdentity>,
        token: Option<AdminToken>,
    ) -> Result<Option<Self>, ClusterError> {
        let Some(listen) = &config.admin.listen else {
            return Ok(None);
        };

        let access = Arc::new(Access::new(&config.admin, token)?);
        let tls = ServerTls::new(&config.tls, identity)?;

        let unusable = |error| {
            let remedy = "choose the HOST:PORT of this host and a free port";
            ClusterError::config(LISTEN, format!("cannot bind {listen}: {error}; {remedy}"))
        };
        let listener = TcpListener::bind(listen).await.map_err(unusable)?;
        let address = listener.local_addr().map_err(unusable)?;

        if tls.is_none() && !address.ip().is_loopback() && !config.insecure {
            let reason = format!(
                "{listen} is not a loopback address, so it needs TLS; set `tls.certificate`, \
                 `tls.key` and `tls.ca`, or `node.insecure` on a network that is secured otherwise"
            );
            return Err(ClusterError::config(LISTEN, reason));
        }

        Ok(Some(Self {
            listener,
            address,
            tls,
            access,
        }))
    }

    async fn run(mut self, routes: Router) {
        let routes = routes
            .layer(DefaultBodyLimit::max(MAX_REQUEST_SIZE))
            .layer(from_fn_with_state(Arc::clone(&self.access), guard));

        let mut connections = Connections::default();
        let mut retry = Retry::polling(ACCEPT_RETRY_DELAY);
        let mut warnings = WarningLimiter::default();
        loop {
            let (stream, client) = match self.listener.accept().await {
                Ok(connection) => connection,
                Err(error) => {
                    if connections.free_descriptor().await {
                        continue;
                    }

                    if warnings.admit().is_some() {
                        logging::warn!(%error, "admin API failed to accept a connection");
                    }

                    retry.wait().await;
                    continue;
                }
            };

            connections.make_room().await;

            let caller = Arc::new(Caller {
                address: client,
                access: Arc::clone(&self.access),
                has_token: AtomicBool::new(false),
            });
            let routes = routes.clone();
            let served = Arc::clone(&caller);
            let Some(tls) = &mut self.tls else {
                connections.spawn(caller, serve(stream, served, routes));
                continue;
            };

            let handshake = timeout(HEADER_TIMEOUT, tls.acceptor().await.accept(stream));
            connections.spawn(caller, async move {
                let result = handshake
                    .await
                    .unwrap_or_else(|elapsed| Err(elapsed.into()));
                match result {
                    Ok(stream) => serve(stream, served, routes).await,
                    Err(error) => logging::debug!(%client, %error, "admin TLS handshake failed"),
                }
            });
        }
    }
}

/// The client of one connection.
struct Caller {
    address: SocketAddr,
    access: Arc<Access>,
    has_token: AtomicBool,
}

#[derive(Default)]
struct Connections {
    tasks: JoinSet<()>,
    /// The connections that may not have shown the token, from the oldest to the newest.
    anonymous: VecDeque<(Arc<Caller>, AbortHandle)>,
    warnings: WarningLimiter,
}

impl Connections {
    fn spawn(&mut self, caller: Arc<Caller>, task: impl Future<Output = ()> + Send + 'static) {
        self.anonymous.push_back((caller, self.tasks.spawn(task)));
    }

    async fn make_room(&mut self) {
        self.forget_finished().await;
        if self.tasks.len() >= MAX_CONNECTIONS {
            self.close_oldest().await;
        }
    }

    /// Frees a descriptor if it can. It spares the newest connection without the token, which may
    /// be about to send it.
    async fn free_descriptor(&mut self) -> bool {
        self.forget_finished().await;
        let can_close = self.anonymous.len() > 1;
        if can_close {
            self.close_oldest().await;
        }

        can_close
    }

    async fn forget_finished(&mut self) {
        // A burst of connections must not replace a request that has arrived but was not read yet.
        tokio::task::yield_now().await;

        while self.tasks.try_join_next().is_some() {}
        self.anonymous.retain(|(caller, task)| {
            !caller.has_token.load(Ordering::Relaxed) && !task.is_finished()
        });
    }

    /// Closes the oldest connection without the token, or else waits until any has ended.
    async fn close_oldest(&mut self) {
        if let Some((caller, task)) = self.anonymous.pop_front() {
            task.abort();
            if self.warnings.admit().is_some() {
                let client = caller.address;
                logging::warn!(%client, "closing an admin connection that has not sent the token");
            }
        }

        self.tasks.join_next().await;
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, caller: Arc<Caller>, routes: Router) {
    let client = caller.address;
    let service = service_fn(move |mut request: hyper::Request<_>| {
        let has_token = caller.access.token.is_in(request.headers());
        caller.has_token.store(has_token, Ordering::Relaxed);
        request.extensions_mut().insert(ConnectInfo(client));
        routes.clone().call(request)
    });

    // Without keep-alive, a client that has no token cannot hold a connection.
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_REQUEST_SIZE)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);

    if let Err(error) = connection.await {
        logging::debug!(%client, %error, "admin connection failed");
    }
}
