//! `greenroom shards`, which moves shards between the PostgreSQL databases of a cluster.

use anyhow::{Context, Result};
use clap::Subcommand;
use greenroom::postgres::Postgres;
use greenroom::unstable::postgres::{MoveStep, ShardRange, move_shards};
use serde_json::json;

use crate::output::Output;

#[derive(Subcommand)]
pub(crate) enum Shards {
    /// Move all shards of a database, or their upper part, to an empty one
    ///
    /// They are unavailable until their nodes have restarted with the new `postgres.databases`. If
    /// the command is interrupted, repeat it.
    Move {
        /// The first and the last shard, such as 128-255
        shards: ShardRange,
        /// The value of `cluster.name`
        #[arg(long)]
        cluster_name: String,
        /// The URL of the database that has the shards
        #[arg(long, env = "GREENROOM_SOURCE_URL", hide_env_values = true)]
        source: String,
        /// The URL of the empty database
        #[arg(long, env = "GREENROOM_TARGET_URL", hide_env_values = true)]
        target: String,
    },
}

impl Shards {
    pub(crate) async fn run(self, output: &Output) -> Result<()> {
        let Self::Move {
            shards,
            cluster_name,
            source,
            target,
        } = self;

        let schema = format!("greenroom_{cluster_name}");
        let source = Postgres::new(&source)
            .context("invalid --source")?
            .schema(&schema);
        let target = Postgres::new(&target)
            .context("invalid --target")?
            .schema(&schema);

        let spinner = output.progress("preparing the target".to_owned(), None);
        let mut copied = 0;
        let mut deleted = 0;
        let progress = |step| {
            match step {
                MoveStep::Copied(rows) => copied += rows,
                MoveStep::Deleted(rows) => deleted += rows,
                _ => {}
            }

            spinner.set_message(match step {
                MoveStep::Activated | MoveStep::Deleted(_) => {
                    format!("the target is ready; deleted {deleted} rows from the source")
                }
                _ => format!("copied {copied} rows"),
            });
        };

        let moved = move_shards(&source, &target, shards, progress).await;
        drop(spinner);
        moved.with_context(|| format!("cannot move shards {shards}"))?;

        let result = json!({ "shards": shards.to_string(), "copied": copied, "deleted": deleted });
        output.print(&result, || {
            format!(
                "Shards {shards} are in the target. Update `postgres.databases`, restart all \
                 nodes, and back up both databases."
            )
        })
    }
}
