//! `greenroom journal`, which reads the data directory of a stopped node.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Subcommand;
use greenroom_protocols::inspect::{DumpError, JournalItem, dump_journal, list_journals};
use greenroom_protocols::journal::RedbStorage;
use serde_json::{Value, json};

use crate::cbor;
use crate::output::{Output, table, written};

/// The files of a data directory.
const FILES: [&str; 2] = ["replicated.redb", "local.redb"];

#[derive(Subcommand)]
pub(crate) enum Journal {
    /// List the journals that belong to a component
    List {
        /// The node's data directory, or one journal file
        path: PathBuf,
    },
    /// Print the contents of a journal as one JSON object per line
    Dump {
        /// The node's data directory, or one journal file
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

fn files(path: &Path) -> Result<Vec<PathBuf>> {
    let mut files = vec![path.to_owned()];
    files.extend(FILES.map(|name| path.join(name)));
    // Opening a file that is missing or empty would create a database in it.
    files.retain(|file| file.metadata().is_ok_and(|it| it.is_file() && it.len() > 0));
    ensure!(
        !files.is_empty(),
        "{} has no journal file; give the `node.data_dir` of a stopped node",
        path.display()
    );
    Ok(files)
}

fn open(file: &Path, output: &Output) -> Result<RedbStorage> {
    let _spinner = output.progress(format!("checking {}", file.display()), None);
    let storage = RedbStorage::open(file);
    storage.with_context(|| format!("cannot open {} (is its node stopped?)", file.display()))
}

fn list(path: &Path, output: &Output) -> Result<()> {
    let mut rows = Vec::new();
    for file in files(path)? {
        for journal in list_journals(&mut open(&file, output)?)? {
            rows.push([journal.name, file.display().to_string(), journal.owner]);
        }
    }
    let objects = rows.iter();
    let objects =
        objects.map(|[name, file, owner]| json!({ "name": name, "file": file, "owner": owner }));
    let objects: Value = objects.collect();
    output.print(&objects, || table(["JOURNAL", "FILE", "OWNER"], rows))
}

fn dump(path: &Path, name: &str, output: &Output) -> Result<()> {
    let mut stdout = BufWriter::new(io::stdout().lock());
    for file in files(path)? {
        let mut result = Ok(());
        let print = |item: JournalItem<'_>| {
            if result.is_ok() {
                result = writeln!(stdout, "{}", to_json(&item));
            }
        };
        match dump_journal(&mut open(&file, output)?, name, print) {
            Ok(()) => return written(result.and_then(|()| stdout.flush())),
            Err(DumpError::NotFound(_)) => {}
            Err(error) => return Err(error).context(format!("cannot read {}", file.display())),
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
            json!({ "index": index, "snapshot": cbor::record(state) })
        }
        JournalItem::Entry {
            index,
            term,
            command,
            members,
        } => {
            let mut entry = json!({ "index": index, "term": term });
            if let Some(command) = command {
                entry["command"] = cbor::record(command);
            }
            if let Some(members) = members {
                let members = members.members();
                let members = members.map(|(id, kind)| json!({ "node": id.node, "kind": kind }));
                entry["members"] = members.collect();
            }
            entry
        }
        JournalItem::Record {
            keyspace,
            index,
            data,
        } => {
            json!({ "keyspace": keyspace, "index": index, "record": cbor::record(data) })
        }
    }
}
