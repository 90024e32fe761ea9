//! [`Access`]: authentication, authorization and the audit log.

use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use greenroom_protocols::host::WarningLimiter;
use parking_lot::Mutex;
use subtle::ConstantTimeEq;
use tokio::time::timeout;

use super::error::ApiError;
use crate::config::AdminConfig;
use crate::error::ClusterError;

/// The shortest token. 32 random hexadecimal digits have 128 bits.
const MIN_TOKEN_LEN: usize = 32;

/// The longest token, which leaves room for the other headers of a request.
const MAX_TOKEN_LEN: usize = 1_024;

/// How long a request may take until its response begins. Membership changes stop sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Decides which requests are served. It has no `Debug`, to keep the token out of logs.
pub(super) struct Access {
    token: String,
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

impl Access {
    pub(super) fn new(config: &AdminConfig) -> Result<Self, ClusterError> {
        const FILE: &str = "admin.token_file";
        const REMEDY: &str = "create a token with `openssl rand -hex 32`";
        let (key, token) = match (&config.token, &config.token_file) {
            (Some(token), None) => ("admin.token", token.clone()),
            (None, Some(path)) => {
                let contents = read_file(path, 2 * MAX_TOKEN_LEN as u64).map_err(|error| {
                    ClusterError::config(FILE, format!("cannot read {}: {error}", path.display()))
                })?;
                (FILE, String::from_utf8_lossy(&contents).into_owned())
            }
            (Some(_), Some(_)) => {
                let reason = "`admin.token` is set too; remove one of them";
                return Err(ClusterError::config(FILE, reason));
            }
            (None, None) => {
                let reason =
                    format!("not set, and `admin.listen` needs it or `admin.token`; {REMEDY}");
                return Err(ClusterError::config(FILE, reason));
            }
        };
        let token = token.trim();
        if !(MIN_TOKEN_LEN..=MAX_TOKEN_LEN).contains(&token.len())
            || !token.bytes().all(|byte| byte.is_ascii_graphic())
        {
            let reason = format!(
                "a token has {MIN_TOKEN_LEN} to {MAX_TOKEN_LEN} ASCII characters and no spaces; \
                 {REMEDY}"
            );
            return Err(ClusterError::config(key, reason));
        }
        Ok(Self {
            token: token.to_owned(),
            allow_writes: config.allow_writes,
            warnings: Mutex::default(),
        })
    }

    fn is_authenticated(&self, request: &Request) -> bool {
        let header = request.headers().get(AUTHORIZATION);
        let header = header.and_then(|value| value.to_str().ok()?.split_once(' '));
        header.is_some_and(|(scheme, token)| {
            scheme.eq_ignore_ascii_case("bearer")
                && bool::from(token.as_bytes().ct_eq(self.token.as_bytes()))
        })
    }

    fn reject(&self, client: SocketAddr) -> Response {
        if self.warnings.lock().admit().is_some() {
            tracing::warn!(%client, "admin request without a valid token");
        }
        let message = "the token is missing or wrong; use the one in this node's \
                       `admin.token_file` or `admin.token`";
        let error = ApiError(StatusCode::UNAUTHORIZED, message.to_owned());
        ([(WWW_AUTHENTICATE, "Bearer")], error).into_response()
    }
}

/// The middleware of all routes. Every method but `GET` is privileged, so a route that changes
/// something or returns user data must use another one.
pub(super) async fn guard(
    State(access): State<Arc<Access>>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    if !access.is_authenticated(&request) {
        return access.reject(client);
    }
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let is_privileged = method != Method::GET;
    if is_privileged && !access.allow_writes {
        tracing::warn!(%client, %method, %uri, "admin write refused");
        let message = "the admin API of this node is read-only; to allow changes and backups, \
                       restart it with `admin.allow_writes = true`";
        return ApiError(StatusCode::FORBIDDEN, message.to_owned()).into_response();
    }
    if is_privileged {
        // Logged first, because the handler is dropped if the client disconnects.
        tracing::info!(%client, %method, %uri, "admin write requested");
    }
    let response = timeout(REQUEST_TIMEOUT, next.run(request)).await;
    let response = response.unwrap_or_else(|_| {
        ApiError::unavailable("the request timed out, and may have taken effect").into_response()
    });
    if is_privileged {
        let status = response.status().as_u16();
        tracing::info!(%client, %method, %uri, status, "admin write finished");
    }
    response
}
