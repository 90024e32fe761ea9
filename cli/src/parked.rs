//! `greenroom parked`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand, value_parser};
use futures::{StreamExt, stream};
use greenroom::unstable::admin::Listing;
use greenroom::unstable::durable::ParkedMessage;
use reqwest::Method;
use serde_json::{Value, json};

use crate::client::{Client, Connection};
use crate::output::{Output, or_dash, printable, table};

/// The most messages that the admin API lists at once.
const PAGE_LEN: usize = 1_000;

/// The most messages that are retried or discarded at once. Each takes one of the 64 connections of
/// the admin API.
const CONCURRENCY: usize = 16;

const FILTERS: [&str; 4] = ["from", "to", "timer", "error"];

#[derive(Subcommand)]
pub(crate) enum Parked {
    /// List the parked messages and timers of the cluster
    List {
        /// The maximum number of messages, up to 1000
        #[arg(long, default_value_t = 100, value_name = "N")]
        #[arg(value_parser = value_parser!(u16).range(1..=1_000))]
        limit: u16,
        #[command(flatten)]
        filter: Filter,
    },
    /// Send parked messages again, with a new count of attempts
    Retry(Messages),
    /// Send the parked start of a saga whose ID is in use again, with a new ID for the saga
    RetryAs {
        /// The ID of the parked start
        id: String,
        /// The new ID of the saga
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        saga_id: String,
    },
    /// Show a parked outcome of a task, a message or a saga
    Show {
        /// The ID of the parked outcome
        id: String,
    },
    /// Delete parked messages permanently; a timer is cancelled, even if it is periodic
    Discard(Messages),
}

#[derive(Args)]
#[command(group(
    ArgGroup::new("selection").args(["ids", "all"]).args(FILTERS).required(true).multiple(true)
))]
pub(crate) struct Messages {
    /// The IDs of the messages, as listed
    #[arg(value_name = "ID", conflicts_with = "all", conflicts_with_all = FILTERS)]
    ids: Vec<String>,
    /// All parked messages and timers of the cluster
    #[arg(long, conflicts_with_all = FILTERS)]
    all: bool,
    #[command(flatten)]
    filter: Filter,
}

// An empty value is refused, because an unset shell variable would otherwise select everything.
#[derive(Args)]
pub(crate) struct Filter {
    /// Only messages whose sender, as TYPE/KEY, starts with this
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    from: Option<String>,
    /// Only messages whose recipient, as listed, starts with this
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    to: Option<String>,
    /// Only timers with this name
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    timer: Option<String>,
    /// Only messages whose last error contains this
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    error: Option<String>,
}

impl Filter {
    fn matches(&self, message: &ParkedMessage) -> bool {
        let Self {
            from,
            to,
            timer,
            error,
        } = self;

        from.as_ref()
            .is_none_or(|prefix| message.from.starts_with(prefix))
            && to
                .as_ref()
                .is_none_or(|prefix| message.to.starts_with(prefix))
            && (timer.is_none() || *timer == message.timer)
            && error
                .as_ref()
                .is_none_or(|text| message.error.contains(text))
    }

    /// Returns up to `limit` matching messages, with a warning if there are more.
    async fn find(&self, client: &Client, limit: usize) -> Result<Listing<ParkedMessage>> {
        let mut found = Vec::new();
        let mut after = None::<String>;
        let page_len = PAGE_LEN.to_string();

        loop {
            let mut query = vec![("limit", page_len.as_str())];
            query.extend(after.as_deref().map(|id| ("after", id)));
            let mut page: Listing<ParkedMessage> =
                client.call(Method::GET, &["parked"], &query).await?;

            // Only a full page can be followed by another one.
            after = page.items.get(PAGE_LEN - 1).map(|item| item.id.clone());
            found.extend(page.items.drain(..).filter(|item| self.matches(item)));

            let is_truncated = found.len() > limit;
            if is_truncated || after.is_none() {
                found.truncate(limit);
                page.items = found;

                page.warnings.clear();
                if is_truncated {
                    page.warnings.push(format!(
                        "listing only {limit} of the parked messages; to see others, use a filter, \
                         or a limit of up to {PAGE_LEN}"
                    ));
                }

                return Ok(page);
            }
        }
    }
}

impl Messages {
    /// Lists all messages before any is changed. So the command ends although messages are parked
    /// again, and never discards those that waited behind the selected ones.
    async fn into_ids(self, client: &Client) -> Result<Vec<String>> {
        if !self.ids.is_empty() {
            return Ok(self.ids);
        }

        let found = self.filter.find(client, usize::MAX).await?;
        Ok(found.items.into_iter().map(|item| item.id).collect())
    }
}

impl Parked {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = &connection.client()?;
        let (messages, action, done) = match self {
            Self::List { limit, filter } => return list(client, &filter, limit, output).await,
            Self::Retry(messages) => (messages, "retry", "retried"),
            Self::RetryAs { id, saga_id } => return retry_as(client, &id, &saga_id, output).await,
            Self::Show { id } => return show(client, &id, output).await,
            Self::Discard(messages) => (messages, "discard", "discarded"),
        };

        let ids = messages.into_ids(client).await?;
        let requests = stream::iter(&ids).map(|id| async move {
            let query = [("id", id.as_str()), ("action", action)];
            let response = client.send(Method::POST, &["parked"], &query).await;
            (id, response.map(drop))
        });

        // A failure does not stop the others, so that an interrupted command can be repeated.
        let mut results = requests.buffered(CONCURRENCY);
        let mut changed = Vec::new();
        while let Some((id, result)) = results.next().await {
            match result {
                Ok(()) => changed.push(id),
                Err(error) => output.error(&error.context(format!("cannot {action} {id:?}"))),
            }
        }

        let count = changed.len();
        let total = ids.len();
        let summary = format!("{done} {count} of {total} messages");
        if count > 0 || total == 0 {
            let mut lines: Vec<_> = changed.iter().map(|id| format!("{done} {id:?}")).collect();
            // If a message has failed, the summary is the error below instead.
            if count == total {
                lines.push(summary.clone());
            }

            let result = json!({ "ids": changed, "count": count, "action": action });
            output.print(&result, || lines.join("\n"))?;
        }

        ensure!(count == total, summary);
        Ok(())
    }
}

async fn retry_as(client: &Client, id: &str, saga_id: &str, output: &Output) -> Result<()> {
    let query = [("id", id), ("action", "retry"), ("saga_id", saga_id)];
    client.send(Method::POST, &["parked"], &query).await?;

    let retried = json!({ "retried": [id], "saga_id": saga_id });
    output.print(&retried, || {
        format!("retried {id:?} as the saga {saga_id:?}")
    })
}

async fn show(client: &Client, id: &str, output: &Output) -> Result<()> {
    let outcome: Value = client
        .call(Method::GET, &["parked", "outcome"], &[("id", id)])
        .await?;
    output.print(&outcome, || printable(&outcome.to_string()))
}

async fn list(client: &Client, filter: &Filter, limit: u16, output: &Output) -> Result<()> {
    let list = filter.find(client, limit.into()).await?;
    output.warn_all(&list.warnings);

    let header = ["ID", "TO", "TIMER", "AGE", "ATTEMPTS", "ERROR"];
    output.print(&list, || table(header, list.items.iter().map(row)))
}

#[allow(clippy::disallowed_methods, reason = "the command is never simulated")]
fn row(message: &ParkedMessage) -> [String; 6] {
    let parked_at = UNIX_EPOCH + Duration::from_millis(message.parked_at_ms);
    let age = SystemTime::now().duration_since(parked_at);
    [
        message.id.clone(),
        message.to.clone(),
        or_dash(message.timer.as_ref()),
        format!("{}s", age.unwrap_or_default().as_secs()),
        message.attempts.to_string(),
        message.error.clone(),
    ]
}
