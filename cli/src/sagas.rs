//! `greenroom sagas`.

use anyhow::Result;
use clap::{Args, Subcommand};
use greenroom::unstable::admin::{Listing, SagaTimeline, UnfinishedSaga};
use reqwest::Method;
use serde_json::json;

use crate::client::Connection;
use crate::output::{Output, printable, table, timestamp};

#[derive(Subcommand)]
pub(crate) enum Sagas {
    /// List the unfinished sagas of the cluster
    List,
    /// Show the timeline of a saga, and what it waits for
    Show(Saga),
    /// Retry the failed steps and compensations of a saga now
    Resume(Saga),
    /// Compensate a saga, unless its outcome is already decided
    Cancel(Saga),
    /// Let a saga that is in doubt after a restore time out and give up again
    ClearDoubt {
        /// The name under which the nodes started the sagas
        #[arg(required_unless_present = "all")]
        name: Option<String>,
        /// The ID of the saga
        #[arg(required_unless_present = "all")]
        id: Option<String>,
        /// Do so for all sagas, as after an import that has lost nothing
        #[arg(long, conflicts_with_all = ["name", "id"])]
        all: bool,
    },
    /// Erase the input, the results and the history of a finished saga; cannot be undone
    Erase(Saga),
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
        let (name, id, action, done) = match &self {
            Self::List => {
                let list: Listing<UnfinishedSaga> = client.get(&["sagas"]).await?;
                output.warn_all(&list.warnings);

                let header = ["NAME", "ID", "STATE", "DETAILS"];
                return output.print(&list, || table(header, list.items.iter().map(row)));
            }
            Self::Show(Saga { name, id }) => {
                let timeline = client
                    .call(Method::GET, &["sagas", name], &[("id", id)])
                    .await?;
                return output.print(&timeline, || show(&timeline));
            }
            Self::Resume(Saga { name, id }) => (name, id, "resume", "resumed"),
            Self::Erase(Saga { name, id }) => (name, id, "erase", "erased"),
            Self::Cancel(Saga { name, id }) => {
                (name, id, "cancel", "requested the cancellation of")
            }
            Self::ClearDoubt { name, id, .. } => {
                let Some((name, id)) = name.as_ref().zip(id.as_ref()) else {
                    let path = ["in-doubt", "sagas"];
                    let count: usize = client.call(Method::DELETE, &path, &[]).await?;
                    return output
                        .print(&count, || format!("cleared the doubt about {count} sagas"));
                };
                (name, id, "clear-doubt", "cleared the doubt about")
            }
            Self::ForceFinish { saga, outcome } => (&saga.name, &saga.id, &**outcome, "finished"),
        };

        let query = [("id", id.as_str()), ("action", action)];
        client.send(Method::POST, &["sagas", name], &query).await?;

        let result = json!({ "name": name, "id": id, "action": action });
        output.print(&result, || format!("{done} saga {id:?}"))
    }
}

fn row(saga: &UnfinishedSaga) -> [String; 4] {
    [&saga.name, &saga.id, &saga.state, &saga.details].map(String::clone)
}

fn show(timeline: &SagaTimeline) -> String {
    let SagaTimeline {
        state,
        details,
        events,
        ..
    } = timeline;

    let events = if events.is_empty() {
        "its history is not available".to_owned()
    } else {
        let rows = events
            .iter()
            .map(|event| [timestamp(event.time_ms), event.text.clone()]);
        table(["TIME", "EVENT"], rows)
    };

    let separator = if details.is_empty() { "" } else { ": " };
    format!("{events}\n\n{state}{separator}{}", printable(details))
}
