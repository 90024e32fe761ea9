//! [`Database`]: reaches a cluster on PostgreSQL alone with only its URL.

use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use greenroom::System;
use greenroom::postgres::Postgres;
use greenroom::unstable::admin::Operator;
use reqwest::{Method, Response};
use tokio::sync::OnceCell;

/// Returns the URL in the variable of the nodes, so that the command works in their containers.
pub(crate) fn url_of_nodes() -> Option<String> {
    std::env::var("GREENROOM__POSTGRES__URL").ok()
}

/// The options that select a cluster in a database. Clones share one key.
#[derive(Args, Clone)]
pub(crate) struct Database {
    /// The database of a cluster on PostgreSQL alone [default without an endpoint: the URL in
    /// GREENROOM__POSTGRES__URL, where other users cannot see it]
    #[arg(long = "postgres", id = "postgres", global = true, value_name = "URL")]
    pub(crate) url: Option<String>,
    /// The name of the cluster, if the database has several
    #[arg(
        long,
        global = true,
        env = "GREENROOM__CLUSTER__NAME",
        value_name = "NAME"
    )]
    pub(crate) cluster: Option<String>,
    #[arg(skip)]
    session: Arc<OnceCell<Session>>,
}

struct Session {
    system: System,
    operator: Operator,
}

impl Database {
    /// Sends a request for `uri` to a node of the cluster in `postgres`.
    pub(crate) async fn send(
        &self,
        postgres: &Postgres,
        method: &Method,
        uri: &str,
    ) -> Result<Response> {
        let connect = async || {
            let system = System::new("greenroom");
            let operator = Operator::connect(&system, postgres.clone(), self.cluster.as_deref());
            let operator = operator.await?;
            anyhow::Ok(Session { system, operator })
        };
        let session = self.session.get_or_try_init(connect).await?;

        let response = session.operator.request(method, uri).await;
        let (status, body) = response.map_err(|error| anyhow!("{error}"))?;
        let response = http::Response::builder().status(status).body(body);
        Ok(response.context("the response is invalid")?.into())
    }

    /// Tells the node that the command has ended, and withdraws its key.
    pub(crate) async fn close(&self) {
        // Neither error matters, because the nodes remove a key that is not renewed.
        if let Some(Session { system, operator }) = self.session.get() {
            _ = system.shutdown().await;
            _ = operator.close().await;
        }
    }
}
