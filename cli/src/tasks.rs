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
    list.warnings.iter().for_each(|text| output.warn(text));
    output.print(&list, || task_table(&list.items))
}

pub(crate) fn task_table(tasks: &[TaskInfo]) -> String {
    let rows = tasks.iter().map(|it| {
        [
            it.entity.clone(),
            it.name.clone(),
            it.kind.clone(),
            match it.state {
                // The start of an attempt is not stored.
                TaskState::Pending => "waiting or running".to_owned(),
                state => format!("{state:?}").to_lowercase(),
            },
            or_dash(it.due_at_ms.or(it.ended_at_ms).map(timestamp)),
            it.attempts.to_string(),
            or_dash(it.error.as_ref()),
        ]
    });
    table(
        [
            "ENTITY",
            "TASK",
            "KIND",
            "STATE",
            "DUE OR ENDED",
            "ENDED ATTEMPTS",
            "ERROR",
        ],
        rows,
    )
}
