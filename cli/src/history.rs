//! `greenroom history`.

use anyhow::Result;
use clap::Args;
use greenroom::unstable::admin::EntityHistory;
use reqwest::Method;

use crate::client::Connection;
use crate::output::{Output, table, timestamp};
use crate::tasks::task_table;

#[derive(Args)]
pub(crate) struct History {
    /// The name of the entity type
    #[arg(value_name = "TYPE")]
    entity_type: String,
    /// The key of the entity
    key: String,
    /// Show the 50 events after this number [default: the last 50]
    #[arg(long, value_name = "NUMBER")]
    after: Option<u64>,
}

impl History {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let after = self.after.map(|after| after.to_string());
        let mut query = vec![("type", &*self.entity_type), ("key", &*self.key)];
        query.extend(after.as_deref().map(|after| ("after", after)));

        let client = connection.client()?;
        let history: EntityHistory = client.call(Method::GET, &["history"], &query).await?;

        output.print(&history, || {
            let tasks = match &history.tasks[..] {
                [] => String::new(),
                tasks => format!("\n\n{}", task_table(tasks)),
            };

            if history.last == 0 {
                return format!("the entity has no stored events{tasks}");
            }

            let rows = history.events.iter().map(|event| {
                [
                    event.number.to_string(),
                    timestamp(event.time_ms),
                    event.event["value"].to_string(),
                ]
            });

            let events = table(["NUMBER", "TIME", "EVENT"], rows);
            format!(
                "{events}\n\nthe last event has the number {}{tasks}",
                history.last
            )
        })
    }
}
