//! [`Access`]: authentication, authorization and the audit log.

use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::WWW_AUTHENTICATE;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use greenroom::AdminToken;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::error::ApiError;
use crate::config::AdminConfig;
use crate::error::ClusterError;

/// The most bytes that are read from a token file.
const MAX_FILE_SIZE: u64 = 2_048;

/// How long a request may take until its response begins. Membership changes stop sooner.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Decides which requests are served.
pub(super) struct Access {
    pub(super) token: AdminToken,
    allow_writes: bool,
    /// Anyone can cause a warning about an invalid token.
    warnings: Mutex<WarningLimiter>,
}

/// Reads at most `limit` bytes of a regular file. Opening a named pipe could block forever.
pub(super) fn read_file(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }

    let mut contents = Vec::new();
    File::open(path)?.take(limit).read_to_end(&mut contents)?;
    Ok(contents)
}

const TOKEN_FILE: &str = "admin.token_file";
const REMEDY: &str = "create a token with `openssl rand -hex 32`";

/// Returns the token that `config` has or names, if any.
pub(crate) fn load_token(config: &AdminConfig) -> Result<Option<AdminToken>, ClusterError> {
    let (key, token) = match (&config.token, &config.token_file) {
        (Some(token), None) => ("admin.token", token.clone()),
        (None, Some(path)) => {
            let contents = read_file(path, MAX_FILE_SIZE).map_err(|error| {
                let reason = if AdminToken::resembles(path) {
                    format!("cannot read the file: {error}; give its path, or set `admin.token`")
                } else {
                    format!("cannot read {}: {error}; {REMEDY}", path.display())
                };
                ClusterError::config(TOKEN_FILE, reason)
            })?;
            (TOKEN_FILE, String::from_utf8_lossy(&contents).into_owned())
        }
        (Some(_), Some(_)) => {
            let reason = "`admin.token` is set too; remove one of them";
            return Err(ClusterError::config(TOKEN_FILE, reason));
        }
        (None, None) => return Ok(None),
    };

    token
        .parse::<AdminToken>()
        .map(Some)
        .map_err(|error| ClusterError::config(key, error.reason()))
}

impl Access {
    pub(super) fn new(
        config: &AdminConfig,
        token: Option<AdminToken>,
    ) -> Result<Self, ClusterError> {
        let reason = || format!("not set, and `admin.listen` needs it or `admin.token`; {REMEDY}");
        Ok(Self {
            token: token.ok_or_else(|| ClusterError::config(TOKEN_FILE, reason()))?,
            allow_writes: config.allow_writes == Some(true),
            warnings: Mutex::default(),
        })
    }

    fn reject(&self, client: SocketAddr) -> Response {
        if self.warnings.lock().admit().is_some() {
            logging::warn!(%client, "admin request without a valid token");
        }

        let message = "the token is missing or wrong; use the one in this node's \
                       `admin.token_file` or `admin.token`";
        let error = ApiError::new(StatusCode::UNAUTHORIZED, message);
        ([(WWW_AUTHENTICATE, "Bearer")], error).into_response()
    }
}

/// The middleware of all routes behind `admin.listen`.
pub(super) async fn guard(
    State(access): State<Arc<Access>>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    if !access.token.is_in(request.headers()) {
        return access.reject(client);
    }

    audit(&client.to_string(), access.allow_writes, request, next).await
}

/// Serves the request of an authenticated `client`. Every method but `GET` is privileged, so a
/// route that changes something or exports the data must use another one.
pub(super) async fn audit(
    client: &str,
    allow_writes: bool,
    request: Request,
    next: Next,
) -> Response {
    let method = request.method().clone();
    let uri = request.uri().to_string();
    let is_privileged = method != Method::GET;

    if is_privileged && !allow_writes {
        logging::warn!(%client, %method, uri, "admin write refused");
        let message = "the admin API of this node is read-only; to allow changes and backups, \
                       restart it with `admin.allow_writes = true`";
        return ApiError::new(StatusCode::FORBIDDEN, message).into_response();
    }

    if is_privileged {
        // Logged first, because the handler is dropped if the client disconnects.
        logging::info!(%client, %method, uri, "admin write requested");
    }

    let response = timeout(REQUEST_TIMEOUT, next.run(request))
        .await
        .unwrap_or_else(|_| {
            ApiError::unavailable("the request timed out, and may have taken effect")
                .into_response()
        });

    if is_privileged {
        let status = response.status().as_u16();
        logging::info!(%client, %method, uri, status, "admin write finished");
    }

    response
}
