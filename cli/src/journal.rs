//! `greenroom journal`, which reads the data directory of a stopped node.

use std::error::Error;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Subcommand;
use greenroom::unstable::admin::record_to_json;
use greenroom::unstable::inspect::{DumpError, JournalItem, dump_journal, list_journals};
use greenroom::unstable::journal::FileStorage;
use serde_json::{Value, json};

use crate::output::{Output, table, written};

/// The storages in a data directory.
const STORAGES: [&str; 2] = ["replicated", "local"];

#[derive(Subcommand)]
pub(crate) enum Journal {
    /// List the journals that belong to a component
    List {
        /// The node's data directory, or the directory of one storage
        path: PathBuf,
    },
    /// Print the contents of a journal as one JSON object per line
    Dump {
        /// The node's data directory, or the directory of one storage
        path: PathBuf,
        /// The name of the journal, such as greenroom.events
        name: String,
    },
}

impl Journal {
    pub(crate) fn run(self, output: &Output) -> Result<()> {
        match self {
            Self::List { path } => list(&path, output),
            Self::Dump { path, name } => dump(&path, &name, output),
        }
    }
}

fn storages(path: &Path) -> Result<Vec<PathBuf>> {
    let mut storages = vec![path.to_owned()];
    storages.extend(STORAGES.map(|name| path.join(name)));

    // A storage that has lost one of these files must be reported, not skipped.
    storages.retain(|storage| storage.join("manifest").exists() || storage.join("lock").exists());
    ensure!(
        !storages.is_empty(),
        "{} has no journals that this release can read; give the `node.data_dir` of a stopped node",
        path.display()
    );

    Ok(storages)
}

fn open(storage: &Path, output: &Output) -> Result<FileStorage> {
    let _spinner = output.progress(format!("checking {}", storage.display()), None);
    FileStorage::open_read_only(storage).map_err(|error| {
        let source = error
            .source()
            .and_then(|source| source.downcast_ref::<io::Error>());
        match source.map(io::Error::kind) {
            Some(io::ErrorKind::ResourceBusy) => anyhow!("{error} (is its node stopped?)"),
            _ => anyhow!("{error}"),
        }
    })
}

fn list(path: &Path, output: &Output) -> Result<()> {
    let mut rows = Vec::new();
    for storage in storages(path)? {
        for journal in list_journals(&mut open(&storage, output)?)? {
            rows.push([journal.name, storage.display().to_string(), journal.owner]);
        }
    }

    let objects: Value = rows
        .iter()
        .map(|[name, path, owner]| json!({ "name": name, "path": path, "owner": owner }))
        .collect();
    output.print(&objects, || table(["JOURNAL", "PATH", "OWNER"], rows))
}

fn dump(path: &Path, name: &str, output: &Output) -> Result<()> {
    let mut stdout = BufWriter::new(io::stdout().lock());
    for storage in storages(path)? {
        // The callback cannot return an error, so it keeps the first one and then stops writing.
        let mut result = Ok(());
        let print = |item: JournalItem<'_>| {
            if result.is_ok() {
                result = writeln!(stdout, "{}", to_json(&item));
            }
        };

        match dump_journal(&mut open(&storage, output)?, name, print) {
            Ok(()) => return written(result.and_then(|()| stdout.flush())),
            Err(DumpError::NotFound(_)) => {}
            Err(error) => return Err(error).context(format!("cannot read {}", storage.display())),
        }
    }

    bail!(
        "{} has no journal {name:?}; `greenroom journal list` shows the names",
        path.display()
    )
}

fn to_json(item: &JournalItem<'_>) -> Value {
    match *item {
        JournalItem::Snapshot { index, state } => {
            json!({ "index": index, "snapshot": record_to_json(state) })
        }
        JournalItem::Entry {
            index,
            term,
            command,
            members,
        } => {
            let mut entry = json!({ "index": index, "term": term });
            if let Some(command) = command {
                entry["command"] = record_to_json(command);
            }

            if let Some(members) = members {
                entry["members"] = members
                    .members()
                    .map(|(id, kind)| json!({ "node": id.node, "kind": kind }))
                    .collect();
            }

            entry
        }
        JournalItem::Record {
            keyspace,
            index,
            data,
        } => {
            json!({ "keyspace": keyspace, "index": index, "record": record_to_json(data) })
        }
    }
}
