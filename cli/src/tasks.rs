//! `greenroom tasks`.

use anyhow::Result;
use greenroom::durable::TaskState;
use greenroom::unstable::admin::Listing;
use greenroom::unstable::durable::TaskInfo;
use reqwest::Method;

use crate::client::Connection;
use crate::output::{Output, or_dash, table, timestamp};

pub(crate) async fn run(connection: &Connection, output: &Output) -> Result<()> {
    let list: Listing<TaskInfo> = connection
        .client()?
        .call(Method::GET, &["tasks"], &[])
        .await?;
    output.warn_all(&list.warnings);

    output.print(&list, || task_table(&list.items))
}

pub(crate) fn task_table(tasks: &[TaskInfo]) -> String {
    let rows = tasks.iter().map(|task| {
        [
            task.entity.clone(),
            task.name.clone(),
            task.kind.clone(),
            match task.state {
                // The start of an attempt is not stored.
                TaskState::Pending => "waiting or running".to_owned(),
                state => format!("{state:?}").to_lowercase(),
            },
            or_dash(task.due_at_ms.or(task.ended_at_ms).map(timestamp)),
            task.attempts.to_string(),
            or_dash(task.error.as_ref()),
        ]
    });

    let header = [
        "ENTITY",
        "TASK",
        "KIND",
        "STATE",
        "DUE OR ENDED",
        "ENDED ATTEMPTS",
        "ERROR",
    ];
    table(header, rows)
}
