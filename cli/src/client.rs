//! [`Client`]: requests to the admin API, with errors that say what to correct.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use greenroom::AdminToken;
use greenroom::postgres::Postgres;
use greenroom::unstable::admin::ErrorBody;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Certificate, Method, Response, StatusCode, Url, redirect};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::database::{Database, url_of_nodes};

/// The environment variable for the token. It has no flag, because other users can see arguments.
const TOKEN_VARIABLE: &str = "GREENROOM_TOKEN";

/// How long the TCP and TLS handshakes may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The time between requests while a command waits for a condition.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The options that select a node.
#[derive(Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    #[command(flatten)]
    pub(crate) database: Database,
    /// The admin API of any node, such as `https://shop-1:7100`
    #[arg(long, global = true, env = "GREENROOM_ENDPOINT", value_name = "URL")]
    #[arg(hide_env_values = true)]
    endpoint: Option<String>,
    /// A file with the admin token [default: the token in GREENROOM_TOKEN]
    #[arg(long, global = true, env = "GREENROOM_TOKEN_FILE", value_name = "FILE")]
    #[arg(hide_env_values = true)]
    token_file: Option<PathBuf>,
    /// The cluster's CA certificate [default: the CAs of the system]
    #[arg(long, global = true, env = "GREENROOM_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Accept any certificate from the CA, whatever its host names
    #[arg(long, global = true)]
    no_verify_hostname: bool,
    /// Allow sending the token to another host without TLS, or a database that is not authenticated
    #[arg(long, global = true)]
    insecure: bool,
    /// How long to wait for a response, or for a node to become drained or ready
    #[arg(long, global = true, default_value = "2m", value_name = "DURATION")]
    #[arg(value_parser = parse_timeout)]
    pub(crate) timeout: Duration,
}

pub(crate) struct Client {
    transport: Transport,
    /// With a database, only its path and its query are sent.
    endpoint: Url,
}

enum Transport {
    Http(reqwest::Client),
    Database {
        database: Database,
        postgres: Box<Postgres>,
        timeout: Duration,
    },
}

/// The error for a wrong token, which waiting cannot correct.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unauthorized(String);

fn parse_timeout(text: &str) -> Result<Duration> {
    let timeout = greenroom::unstable::resilience::parsing::duration(text)
        .context("use a duration with a unit, such as 30s")?;

    let is_valid = !timeout.is_zero() && timeout <= Duration::from_hours(24);
    ensure!(is_valid, "use a duration above 0 and up to 24 hours");

    Ok(timeout)
}

fn read_token_file(path: &Path) -> Result<String> {
    let contents = fs::read(path).with_context(|| {
        if AdminToken::resembles(path) {
            format!("cannot read the token file; give its path, or the token in {TOKEN_VARIABLE}")
        } else {
            format!("cannot read the token file {}", path.display())
        }
    })?;

    // Parsing the token explains what is wrong with another encoding.
    Ok(String::from_utf8_lossy(&contents).into_owned())
}

impl Connection {
    /// Returns the URL of the database, if that and not an endpoint leads to the cluster.
    pub(crate) fn database_url(&self) -> Option<String> {
        let of_nodes = || url_of_nodes().filter(|_| self.endpoint.is_none());
        self.database.url.clone().or_else(of_nodes)
    }

    pub(crate) fn client(&self) -> Result<Client> {
        let Some(url) = self.database_url() else {
            return self.http_client();
        };

        let postgres = Postgres::new(&url)?;
        let transport = Transport::Database {
            database: self.database.clone(),
            postgres: Box::new(if self.insecure {
                postgres.trusting_network()
            } else {
                postgres
            }),
            timeout: self.timeout,
        };
        let endpoint = Url::parse("http://cluster").expect("the URL is valid");
        Ok(Client {
            transport,
            endpoint,
        })
    }

    fn http_client(&self) -> Result<Client> {
        let endpoint = self.endpoint()?;
        let headers = HeaderMap::from_iter([(AUTHORIZATION, self.authorization()?)]);
        let mut http = reqwest::Client::builder()
            .default_headers(headers)
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(self.timeout)
            // The token must reach only the endpoint.
            .no_proxy()
            .redirect(redirect::Policy::none());

        if let Some(path) = &self.ca {
            let pem = fs::read(path)
                .with_context(|| format!("cannot read the CA file {}", path.display()))?;
            let certificates = Certificate::from_pem_bundle(&pem).unwrap_or_default();
            ensure!(
                !certificates.is_empty(),
                "{} has no PEM certificate; give the file in the nodes' `tls.ca`",
                path.display()
            );

            http = http.tls_certs_only(certificates);
            http = http.tls_danger_accept_invalid_hostnames(self.no_verify_hostname);
        } else if endpoint.scheme() == "http" {
            // Loading the CAs of the system fails in an image that has none.
            http = http.tls_certs_only([]);
        } else {
            ensure!(!self.no_verify_hostname, "--no-verify-hostname needs --ca");
        }

        let http = http.build().context("cannot set up TLS; check --ca")?;
        Ok(Client {
            transport: Transport::Http(http),
            endpoint,
        })
    }

    fn endpoint(&self) -> Result<Url> {
        let Some(text) = &self.endpoint else {
            bail!(
                "no endpoint; give a node's `admin.listen` in --endpoint or GREENROOM_ENDPOINT, or \
                 for a cluster on PostgreSQL alone, its database in --postgres"
            );
        };

        // Errors quote the endpoint. The text is checked, because a password with a slash or a `#`
        // would be parsed as another part of the URL.
        ensure!(
            !text.contains('@'),
            "the endpoint has a user or a password; remove them, and give the token in \
             --token-file or {TOKEN_VARIABLE}"
        );

        let url = Url::parse(text).ok();
        let Some(url) = url.filter(|url| matches!(url.scheme(), "http" | "https")) else {
            bail!("invalid endpoint; use https://HOST:PORT, or http:// without TLS");
        };

        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        ensure!(
            url.scheme() == "https" || is_loopback || self.insecure,
            "{url} would receive the token unencrypted; use https://, or --insecure on a network \
             that is secured otherwise"
        );

        Ok(url)
    }

    fn authorization(&self) -> Result<HeaderValue> {
        let (origin, text) = match (&self.token_file, env::var_os(TOKEN_VARIABLE)) {
            (Some(path), _) => (path.display().to_string(), read_token_file(path)?),
            (None, Some(text)) => (TOKEN_VARIABLE.to_owned(), text.to_string_lossy().into()),
            (None, None) => bail!("no token; use --token-file, or set {TOKEN_VARIABLE}"),
        };

        match text.parse::<AdminToken>() {
            Ok(token) => Ok(token.to_authorization()),
            Err(error) => bail!("invalid token in {origin}: {}", error.reason()),
        }
    }
}

/// Returns the path of `route` on `node`, or on the endpoint itself without one.
pub(crate) fn on_node<'a>(node: Option<&'a str>, route: &'a str) -> Vec<&'a str> {
    node.map_or_else(|| vec![route], |node| vec!["nodes", node, route])
}

impl Client {
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &[&str]) -> Result<T> {
        self.call(Method::GET, path, &[]).await
    }

    /// Sends a request, and decodes its JSON response.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<T> {
        let response = self.send(method, path, query).await?;
        response.json().await.with_context(|| {
            format!(
                "{} sent an invalid response; is it the admin API?",
                self.endpoint
            )
        })
    }

    /// Sends a request for the segments of `path` below `/v1`. Fails unless it succeeds.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<Response> {
        let mut url = self.endpoint.clone();
        url.path_segments_mut()
            .expect("an HTTP URL has a path")
            .pop_if_empty()
            .push("v1")
            .extend(path);
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }

        let response = match &self.transport {
            Transport::Http(http) => {
                let response = http.request(method, url).send().await;
                response.map_err(|error| self.explain(error))?
            }
            Transport::Database {
                database,
                postgres,
                timeout: limit,
            } => {
                let uri = format!("{}?{}", url.path(), url.query().unwrap_or_default());
                let response = timeout(*limit, database.send(postgres, &method, &uri)).await;
                response.context(match method {
                    Method::GET => "no node has responded within --timeout",
                    _ => "no node has responded within --timeout; the change may still take effect",
                })??
            }
        };

        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }

        match response.json::<ErrorBody>().await {
            Ok(body) if status == StatusCode::UNAUTHORIZED => bail!(Unauthorized(body.error)),
            Ok(body) => bail!(body.error),
            Err(_) => bail!(
                "{} responded with {status}; check that it is a node's `admin.listen`",
                self.endpoint
            ),
        }
    }

    fn explain(&self, error: reqwest::Error) -> anyhow::Error {
        let is_response_late = error.is_timeout() && !error.is_connect();
        let error = anyhow::Error::new(error);

        // The TLS errors are wrapped in a way that leaves only their text.
        let cause = error.root_cause().to_string();
        let remedy = if is_response_late {
            "a change may still take effect; raise --timeout to wait longer"
        } else if cause.contains("not valid for name") {
            "use one of those names, or --no-verify-hostname"
        } else if cause.contains("certificate") {
            "give the file in the nodes' `tls.ca` as --ca"
        } else {
            "check that the node is running, that this is its `admin.listen`, and that the URL \
             has https:// if and only if the node has a certificate"
        };

        anyhow!("request to {} failed: {cause}; {remedy}", self.endpoint)
    }
}
