//! `greenroom backup` and `force-new-cluster`.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand, value_parser};
use greenroom::cluster::backup::{self, BackupInfo, Recovery};
use greenroom::remote::NodeName;
use greenroom::unstable::admin::BACKUP_WARNING_HEADER;
use greenroom::unstable::backup::BackupError;
use greenroom::unstable::journal::private_files::{IfExists, PartialFile};
use indicatif::{HumanBytes, ProgressBarIter};
use reqwest::Method;

use crate::client::Connection;
use crate::output::{Output, table};

#[derive(Subcommand)]
pub(crate) enum Backup {
    /// Save a backup of the running cluster; the endpoint should be a voter
    Save {
        /// The file to create
        file: PathBuf,
        /// Save the endpoint's node-local journals instead of the logs
        #[arg(long)]
        local: bool,
        /// Replace the file if it exists
        #[arg(long)]
        force: bool,
    },
    /// Check that a backup is complete and undamaged, and list its contents
    Verify {
        /// The backup
        file: PathBuf,
    },
    /// Restore a backup for ONE stopped node, which the others then join
    Restore {
        /// The backup
        file: PathBuf,
        /// The node's name in the new cluster
        #[arg(long)]
        node: NodeName,
        #[command(flatten)]
        target: Target,
    },
}

/// The node that starts a new cluster.
#[derive(Args)]
pub(crate) struct Target {
    /// The `node.data_dir` of the stopped node
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The ID of the new cluster: the highest `cluster.id` so far, plus 1
    #[arg(long, value_name = "ID", value_parser = value_parser!(u8).range(1..))]
    cluster_id: u8,
}

impl Backup {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        match self {
            Self::Save { file, local, force } => {
                let if_exists = if force {
                    IfExists::Replace
                } else {
                    IfExists::Fail
                };

                let info = save(&file, if_exists, local, connection, output).await?;
                print_backup(&info, &format!("saved {}", file.display()), output)
            }
            Self::Verify { file } => {
                let info = verify(&file, output)?;
                print_backup(&info, &format!("{} is valid", file.display()), output)
            }
            Self::Restore { file, node, target } => {
                let backup = open(&file, "restoring", output)?;
                let recovery = backup::restore(backup, target.data_dir, &node, target.cluster_id)
                    .await
                    .map_err(|error| match error {
                        backup::ClusterBackupError::Backup(error) => explain(error),
                        error => error.into(),
                    })
                    .with_context(|| format!("cannot restore {}", file.display()))?;

                print_recovery(&recovery, output)
            }
        }
    }
}

impl Target {
    pub(crate) async fn force_new_cluster(self, output: &Output) -> Result<()> {
        let spinner = output.progress("checking and recovering the logs".to_owned(), None);
        let recovery = backup::force_new_cluster(self.data_dir, self.cluster_id).await?;
        drop(spinner);

        print_recovery(&recovery, output)
    }
}

/// Downloads a backup to a temporary file, and renames that to `path` once it is verified.
async fn save(
    path: &Path,
    if_exists: IfExists,
    local: bool,
    connection: &Connection,
    output: &Output,
) -> Result<BackupInfo> {
    ensure!(
        connection.database_url().is_none(),
        "save a cluster on PostgreSQL alone with `pg_dump`; for the backup of a node on Raft, give \
         its `admin.listen` in --endpoint"
    );
    let client = connection.client()?;

    let exists = || {
        let path = path.display();
        anyhow!("{path} exists; choose another name, or add --force to replace it")
    };

    // This only saves the download. A file that appears in the meantime is refused at the end.
    if let Ok(metadata) = path.symlink_metadata() {
        // The rename would replace a device or a link such as `/dev/stdout`, and not write to it.
        ensure!(
            metadata.is_file(),
            "{} is not a regular file; give the path of the file to create",
            path.display()
        );
        ensure!(if_exists == IfExists::Replace, exists());
    }

    let unwritable = || format!("cannot write {}", path.display());
    let mut file = PartialFile::create(path).with_context(unwritable)?;

    let bar = output.byte_progress("downloading", None);
    let route = ["backup", if local { "local" } else { "replicated" }];
    let mut response = client.send(Method::POST, &route, &[]).await?;
    if let Some(warning) = response.headers().get(BACKUP_WARNING_HEADER) {
        bar.suspend(|| output.warn(&String::from_utf8_lossy(warning.as_bytes())));
    }

    let interrupted = "the backup was interrupted; the node's log may have the cause, and \
                       `greenroom verify` finds damaged files";
    while let Some(chunk) = response.chunk().await.context(interrupted)? {
        file.write_all(&chunk).with_context(unwritable)?;
        bar.inc(chunk.len() as u64);
    }
    drop(bar);

    let info = verify(file.path(), output)?;
    match file.finish(if_exists) {
        Ok(()) => Ok(info),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(exists()),
        Err(error) => Err(error).with_context(unwritable),
    }
}

fn verify(path: &Path, output: &Output) -> Result<BackupInfo> {
    backup::verify(open(path, "verifying", output)?)
        .map_err(explain)
        .with_context(|| format!("{} is unusable", path.display()))
}

/// Opens the backup at `path`, with a progress bar that follows its reads.
fn open(path: &Path, activity: &str, output: &Output) -> Result<ProgressBarIter<File>> {
    let unreadable = || format!("cannot read {}", path.display());
    let file = File::open(path).with_context(unreadable)?;
    let length = file.metadata().with_context(unreadable)?.len();
    Ok(output.byte_progress(activity, Some(length)).wrap_read(file))
}

fn explain(error: BackupError) -> anyhow::Error {
    match error {
        BackupError::NotABackup => anyhow!(
            "{error}; use a file from `greenroom backup save`, or `etcdutl snapshot restore` and \
             `pg_restore` for backups of etcd and PostgreSQL"
        ),
        error => error.into(),
    }
}

fn print_backup(info: &BackupInfo, title: &str, output: &Output) -> Result<()> {
    // The journals under `greenroom/` only record the node's settings.
    let journals = info
        .journals
        .iter()
        .filter(|(name, _)| !name.starts_with("greenroom/"));

    let rows = journals.map(|(name, owner)| {
        let is_current = !owner.starts_with("log ") || info.current_logs.contains(name);
        let state = if is_current { "yes" } else { "no: not running" };
        [name.clone(), owner.clone(), state.to_owned()]
    });

    output.print(info, || {
        let size = HumanBytes(info.bytes);
        let checksum = info.checksum;
        let journals = table(["JOURNAL", "OWNER", "CURRENT"], rows);
        format!("{title}: {size}, checksum {checksum:08x}\n\n{journals}")
    })
}

fn print_recovery(recovery: &Recovery, output: &Output) -> Result<()> {
    let file = recovery.file.display();
    let id = recovery.cluster_id;

    output.print(recovery, || {
        if recovery.logs.is_empty() {
            return format!("restored the node-local journals to {file}");
        }

        let logs = recovery
            .logs
            .iter()
            .map(|log| [log.name.clone(), log.last_index.to_string()]);
        format!(
            "{file} is the only replica of cluster {id}\n\n{}\n\nSet `cluster.id = {id}` on all \
             nodes. Start this node, and then the others without a `replicated` directory.",
            table(["LOG", "LAST ENTRY"], logs)
        )
    })
}
