//! `greenroom tasks`.

use anyhow::Result;
use clap::Subcommand;
use greenroom::durable::TaskState;
use greenroom::unstable::admin::Listing;
use greenroom::unstable::durable::TaskInfo;
use reqwest::Method;
use serde_json::json;

use crate::client::{Client, Connection};
use crate::output::{Output, or_dash, table, timestamp};

#[derive(Subcommand)]
pub(crate) enum Tasks {
    /// List the tasks that are parked, or whose last attempt has failed
    List {
        /// List all tasks that have not ended
        #[arg(long)]
        all: bool,
    },
    /// Attempt a parked or failing task now
    Retry {
        /// The ID of the task, as listed
        id: String,
    },
    /// Cancel a task; its entity learns whether it may have had an effect
    Cancel {
        /// The ID of the task, as listed
        id: String,
    },
    /// Pause the timers, tasks and sagas of the cluster; running attempts finish
    Pause,
    /// Resume the timers, tasks and sagas, after a pause or a restore
    Resume,
}

impl Tasks {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = &connection.client()?;
        let control = async |id: &str, action| {
            let query = [("id", id), ("action", action)];
            client.send(Method::POST, &["tasks"], &query).await
        };

        let (action, text) = match self {
            Self::List { all } => return list(client, all, output).await,
            Self::Retry { id } => {
                control(&id, "retry").await?;
                ("retry", format!("retried {id:?}"))
            }
            Self::Cancel { id } => {
                control(&id, "cancel").await?;
                ("cancel", format!("cancelled {id:?}"))
            }
            Self::Pause => {
                client.send(Method::PUT, &["pause"], &[]).await?;
                ("pause", "paused timers, tasks and sagas".to_owned())
            }
            Self::Resume => {
                client.send(Method::DELETE, &["pause"], &[]).await?;
                ("resume", "resumed timers, tasks and sagas".to_owned())
            }
        };

        output.print(&json!({ "action": action }), || text)
    }
}

async fn list(client: &Client, all: bool, output: &Output) -> Result<()> {
    let query = [("all", &*all.to_string())];
    let list: Listing<TaskInfo> = client.call(Method::GET, &["tasks"], &query).await?;
    output.warn_all(&list.warnings);

    output.print(&list, || task_table(&list.items))
}

pub(crate) fn task_table(tasks: &[TaskInfo]) -> String {
    let rows = tasks.iter().map(|task| {
        [
            task.id.clone(),
            task.name.clone(),
            task.kind.clone(),
            match task.state {
                TaskState::Pending => "waiting or running".to_owned(),
                state => format!("{state:?}").to_lowercase(),
            },
            or_dash(task.due_at_ms.or(task.ended_at_ms).map(timestamp)),
            task.attempts.to_string(),
            task.idempotency_key.clone(),
            or_dash(task.error.as_ref()),
        ]
    });

    let header = [
        "ID",
        "TASK",
        "KIND",
        "STATE",
        "DUE OR ENDED",
        "ENDED ATTEMPTS",
        "IDEMPOTENCY KEY",
        "ERROR",
    ];
    table(header, rows)
}
