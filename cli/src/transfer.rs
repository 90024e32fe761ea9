//! `greenroom export` and `import`, which move a stopped service to another store or shard count,
//! and `greenroom raise-cluster-id`. They work on the data that the service's configuration names.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use greenroom::cluster::backup::{Transfer, TransferProgress};
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::postgres::Postgres;
use greenroom::unstable::admin::Operator;
use indicatif::{HumanBytes, HumanCount};
use serde_json::json;

use crate::database::{Database, url_of_nodes};
use crate::output::{Output, printable, table};

const LEAVE_JOURNALS: &str = "transfer.leave_journals = true";

#[derive(Args)]
pub(crate) struct Export {
    /// The file to create
    file: PathBuf,
    #[command(flatten)]
    service: Service,
    /// The data directory of another voter, or a copy of it; repeat it to give a majority
    #[arg(long = "voter", value_name = "DIR")]
    voters: Vec<PathBuf>,
    /// Go on without the journals of single nodes, which cannot be exported
    #[arg(long)]
    leave_journals: bool,
}

#[derive(Args)]
pub(crate) struct Import {
    /// The file from `greenroom export`
    file: PathBuf,
    #[command(flatten)]
    service: Service,
    /// Go on without the journals that the new cluster cannot store
    #[arg(long)]
    leave_journals: bool,
}

#[derive(Args)]
pub(crate) struct RaiseClusterId {
    /// The new ID: 1 at first, and higher than every earlier one, even if the backup is older
    id: u8,
    #[command(flatten)]
    service: Service,
}

#[derive(Args)]
struct Service {
    /// The node's TOML file, which GREENROOM__ variables override [default: cluster.toml, if any]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl Service {
    fn file(&self) -> Option<&Path> {
        let default = Some(Path::new("cluster.toml")).filter(|path| path.exists());
        self.config.as_deref().or(default)
    }

    /// Like [`builder`](Self::builder), but with only a URL, it selects the one cluster in that
    /// database instead of the one with the default name.
    async fn existing(&self, database: &Database) -> Result<ClusterBuilder> {
        let builder = self.builder(database);
        let is_unnamed = self.file().is_none() && database.cluster.is_none();
        let url = database.url.clone().or_else(url_of_nodes);
        let Some(url) = url.filter(|_| is_unnamed) else {
            return Ok(builder);
        };

        let postgres = Postgres::new(&url)?;
        if postgres.check_server_authentication().is_err() {
            // Only the builder knows whether `node.insecure` allows that.
            return Ok(builder);
        }
        Ok(builder.cluster_name(Operator::find_cluster(&postgres, None).await?))
    }

    fn builder(&self, database: &Database) -> ClusterBuilder {
        let mut builder = Cluster::builder();
        if let Some(path) = self.file() {
            builder = builder.file(path);
        }

        builder = builder.env(std::env::vars_os());
        if let Some(url) = &database.url {
            builder = builder.postgres(url);
        }
        if let Some(name) = &database.cluster {
            builder = builder.cluster_name(name);
        }
        builder
    }
}

impl Export {
    pub(crate) async fn run(self, database: &Database, output: &Output) -> Result<()> {
        let mut builder = self.service.existing(database).await?;
        let progress = show_progress("exporting", output);
        if self.leave_journals {
            builder = builder.toml(LEAVE_JOURNALS);
        }
        let summary = builder.export(&self.file, self.voters, progress).await?;

        let title = format!("exported {}", self.file.display());
        let next = format!(
            "Set an empty `node.data_dir`, and the new store or shard count. Unless the new \
             cluster runs on PostgreSQL alone, set `cluster.id = {}`. Then run `greenroom import` \
             once.",
            u32::from(summary.cluster_id) + 1
        );

        print(&summary, &title, &next, output)
    }
}

impl Import {
    pub(crate) async fn run(self, database: &Database, output: &Output) -> Result<()> {
        let progress = show_progress("importing", output);
        let mut builder = self.service.builder(database);
        if self.leave_journals {
            builder = builder.toml(LEAVE_JOURNALS);
        }
        let summary = builder.import(&self.file, progress).await?;

        let title = format!("imported {}", self.file.display());
        let next =
            "Start this node, and then any others. Their data directories, if any, must be empty.";
        print(&summary, &title, next, output)
    }
}

impl RaiseClusterId {
    pub(crate) async fn run(self, database: &Database, output: &Output) -> Result<()> {
        let id = self.id;
        let spinner = output.progress("checking that no node is running".to_owned(), None);
        let builder = self.service.existing(database).await?;
        let database = builder.raise_cluster_id_boxed(id).await?;
        drop(spinner);

        output.print(&json!({ "cluster_id": id, "database": database }), || {
            format!(
                "The cluster in {} has the ID {id}. Start the nodes. Their work is paused until \
                 you run `greenroom tasks resume`. Before that, let the clients repeat their \
                 requests, and check what `greenroom in-doubt` lists.",
                printable(&database)
            )
        })
    }
}

fn show_progress(activity: &'static str, output: &Output) -> impl Fn(TransferProgress<'_>) + use<> {
    let spinner = output.progress("checking the data".to_owned(), None);
    move |progress| {
        let activity = if progress.is_verifying {
            "verifying"
        } else {
            activity
        };
        let name = printable(progress.entity_type);
        let records = HumanCount(progress.records);
        spinner.set_message(format!("{activity} {name}: {records} records"));
    }
}

fn print(summary: &Transfer, title: &str, next: &str, output: &Output) -> Result<()> {
    for data in &summary.left_behind {
        output.warn(&format!("not moved: {data}"));
    }

    output.print(summary, || {
        let rows = summary.types.iter().map(|(name, counts)| {
            [
                name.clone(),
                counts.shards.to_string(),
                counts.records.to_string(),
                counts.events.to_string(),
            ]
        });

        let types = table(["TYPE", "SHARDS", "RECORDS", "EVENTS"], rows);
        let logs = table(
            ["LOG"],
            summary.journals.iter().map(|journal| [journal.clone()]),
        );

        let size = HumanBytes(summary.bytes);
        let checksum = summary.checksum;
        format!("{title}: {size}, checksum {checksum:08x}, verified\n\n{types}\n\n{logs}\n\n{next}")
    })
}
