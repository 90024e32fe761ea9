//! `greenroom sagas`.

use std::time::SystemTime;

use anyhow::Result;
use clap::{Args, Subcommand};
use greenroom::cluster::admin::{Listing, UnfinishedSaga};
use reqwest::Method;
use serde_json::json;

use crate::client::Connection;
use crate::output::{Output, table};

#[derive(Subcommand)]
pub(crate) enum Sagas {
    /// List the unfinished sagas of the cluster
    List,
    /// Retry the failed steps and compensations of a saga now
    Resume(Saga),
    /// Compensate a saga, unless its outcome is already decided
    Cancel(Saga),
    /// Record an outcome without running any more steps or compensations
    ForceFinish {
        #[command(flatten)]
        saga: Saga,
        /// The outcome, with which you must make the saga's effects agree
        #[arg(value_parser = ["completed", "compensated"])]
        outcome: String,
    },
}

#[derive(Args)]
pub(crate) struct Saga {
    /// The name under which the nodes started the sagas
    name: String,
    /// The ID of the saga
    id: String,
}

impl Sagas {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        let (Saga { name, id }, action, done) = match &self {
            Self::List => {
                let list: Listing<UnfinishedSaga> = client.get(&["sagas"]).await?;
                list.warnings.iter().for_each(|text| output.warn(text));
                let header = ["NAME", "ID", "STATE", "DETAILS"];
                return output.print(&list, || table(header, list.items.iter().map(row)));
            }
            Self::Resume(saga) => (saga, "resume", "resumed"),
            Self::Cancel(saga) => (saga, "cancel", "requested the cancellation of"),
            Self::ForceFinish { saga, outcome } => (saga, outcome.as_str(), "finished"),
        };
        let query = [("id", id.as_str()), ("action", action)];
        client.send(Method::POST, &["sagas", name], &query).await?;
        let result = json!({ "name": name, "id": id, "action": action });
        output.print(&result, || format!("{done} saga {id:?}"))
    }
}

#[expect(clippy::disallowed_methods, reason = "the command runs in real time")]
fn row(saga: &UnfinishedSaga) -> [String; 4] {
    let (state, details) = match (&saga.suspended, &saga.failed_compensations[..]) {
        (Some(reason), _) => ("suspended", reason.clone()),
        (None, []) => match (saga.failing.first(), saga.waiting.first()) {
            (Some(it), _) => {
                let (step, attempts, error) = (&it.step, it.attempts, &it.error);
                (
                    "retrying",
                    format!("{step} failed {attempts} times: {error}"),
                )
            }
            (None, Some(it)) => {
                let left = it
                    .until
                    .duration_since(SystemTime::now())
                    .unwrap_or_default();
                (
                    "waiting",
                    format!("{} for up to {} s", it.step, left.as_secs()),
                )
            }
            (None, None) => ("running", String::new()),
        },
        (None, steps) => ("stuck", format!("cannot compensate {}", steps.join(", "))),
    };
    [
        saga.name.clone(),
        saga.id.clone(),
        state.to_owned(),
        details,
    ]
}
