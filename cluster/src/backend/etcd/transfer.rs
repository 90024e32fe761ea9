//! [`EtcdTransfer`]: the logs of a stopped cluster in etcd, for an export or an import.
//!
//! No node has joined, so it uses the keys that `log_store.rs` describes directly.

use std::collections::BTreeMap;

use bytes::Bytes;
use etcd_client::{
    Compare, CompareOp, DeleteOptions, GetOptions, KeyValue, SortOrder, SortTarget, Txn, TxnOp,
};
use greenroom::Failure;
use greenroom_durable::backup::transfer::{Export, LogDestination};
use greenroom_protocols::internal::{ConvertedLog, ExportedLog};
use greenroom_protocols::replicated_log::external::Page;
use tokio::runtime::Handle;

use super::client::{Client, TIMEOUT};
use crate::config::Config;
use crate::node::LogId;

/// The size of a snapshot chunk. etcd accepts requests of up to 1.5 MiB.
const CHUNK_SIZE: usize = 1 << 20;

/// The key that the first node of a cluster writes.
const SETTINGS: &str = "settings";

/// Its methods block the calling thread, which must belong to a tokio runtime.
#[derive(Debug)]
pub(in crate::backend) struct EtcdTransfer(Client);

/// The keys below `logs/`, without that prefix.
type LogKeys = BTreeMap<String, KeyValue>;

impl EtcdTransfer {
    pub(in crate::backend) fn new(config: &Config) -> Result<Self, Failure> {
        Ok(Self(Client::new(&config.etcd, &config.cluster_name)?))
    }

    fn get(&self, key: &str, options: GetOptions) -> Result<Vec<KeyValue>, Failure> {
        let txn = Txn::new().and_then([TxnOp::get(key, Some(options))]);
        let mut response = Handle::current().block_on(self.0.txn(TIMEOUT, txn))?;
        Ok(response.next_range())
    }

    fn settings(&self) -> Result<Option<KeyValue>, Failure> {
        Ok(self.get(&self.0.key(SETTINGS), GetOptions::new())?.pop())
    }

    /// Adds the logs and the ID of the cluster to `export`.
    pub(in crate::backend) fn read(&self, export: &mut Export) -> Result<(), Failure> {
        let prefix = self.0.key("");
        let settings = self.settings()?;
        let last_write = self.last_write()?;
        self.check_stopped()?;

        let keys = self.read_log_keys()?;
        if settings.is_none() && keys.is_empty() {
            return Err(Failure::message(format!(
                "etcd has no cluster under {prefix}; correct `etcd.prefix` and `cluster.name`"
            )));
        }
        if self.last_write()? != last_write {
            return Err("etcd has changed during the export; stop all nodes first".into());
        }

        // The configuration may be that of an earlier cluster ID.
        let text = settings.as_ref().and_then(|key| key.value_str().ok());
        let mut fields = text.unwrap_or_default().split(' ');
        if let Some(id) = fields.find_map(|field| field.strip_prefix("cluster_id=")) {
            export.cluster_id = export.cluster_id.max(id.parse()?);
        }

        for (key, head) in &keys {
            if let Some(name) = key.strip_suffix("/head") {
                let log = assemble(name, head, &keys);
                let damaged = || format!("the snapshot of the log {name:?} in etcd is damaged");
                export.logs.push(log.ok_or_else(damaged)?);
            }
        }
        Ok(())
    }

    /// Returns the revision of the last write to any log.
    fn last_write(&self) -> Result<Option<i64>, Failure> {
        let latest = GetOptions::new()
            .with_prefix()
            .with_keys_only()
            .with_sort(SortTarget::Mod, SortOrder::Descend)
            .with_limit(1);
        let found = self.get(&self.0.key("logs/"), latest)?;
        Ok(found.first().map(KeyValue::mod_revision))
    }

    fn check_stopped(&self) -> Result<(), Failure> {
        let prefix = self.0.key("members/");
        let members = self.get(&prefix, GetOptions::new().with_prefix().with_limit(1))?;
        let Some(member) = members.first() else {
            return Ok(());
        };

        let name = String::from_utf8_lossy(&member.key()[prefix.len()..]);
        Err(Failure::message(format!(
            "the node {name} is registered in etcd; stop all nodes first, and after a crash wait \
             for `etcd.lease_ttl`"
        )))
    }

    fn read_log_keys(&self) -> Result<LogKeys, Failure> {
        let prefix = self.0.key("logs/");
        // The character after the slash.
        let end = self.0.key("logs0");

        let mut keys = LogKeys::new();
        let mut start = prefix.clone();
        loop {
            let limit = Page::LEN.cast_signed();
            let page = self.get(
                &start,
                GetOptions::new().with_range(&*end).with_limit(limit),
            )?;
            let Some(last) = page.last() else {
                return Ok(keys);
            };
            start = format!("{}\0", last.key_str()?);

            for stored in page {
                let key = stored.key_str()?[prefix.len()..].to_owned();
                keys.insert(key, stored);
            }
        }
    }

    /// Fails if a node has joined the cluster that an import is to create.
    pub(in crate::backend) fn check_unused(&self) -> Result<(), Failure> {
        match self.settings()? {
            Some(_) => Err(self.used()),
            None => Ok(()),
        }
    }

    fn used(&self) -> Failure {
        Failure::message(format!(
            "etcd already has a cluster under {}; use another `cluster.name` or `etcd.prefix`",
            self.0.key("")
        ))
    }

    /// Runs `operations`, unless a node has joined.
    fn change(&self, operations: Vec<TxnOp>) -> Result<(), Failure> {
        let is_unused = Compare::create_revision(self.0.key(SETTINGS), CompareOp::Equal, 0);
        let txn = Txn::new().when([is_unused]).and_then(operations);

        let response = Handle::current().block_on(self.0.txn(TIMEOUT, txn))?;
        if !response.succeeded {
            return Err(self.used());
        }
        Ok(())
    }

    fn write_log(&self, log: &ConvertedLog) -> Result<(), Failure> {
        let put = |key: &str, value: &[u8]| {
            let key = self.0.key(format_args!("logs/{}/{key}", log.name));
            TxnOp::put(key, value, None)
        };

        let mut last_index = 0_u64;
        if let Some(snapshot) = &log.snapshot {
            // The snapshot is at entry 2, and entry 1 counts as deleted.
            last_index = 1;
            let index = last_index + 1;

            let chunks = snapshot.chunks(CHUNK_SIZE);
            let manifest = format!("{index} {last_index} {}", chunks.len());
            for (number, chunk) in chunks.enumerate() {
                self.change(vec![put(&format!("chunks/{index:020}/{number}"), chunk)])?;
            }
            self.change(vec![put("snapshot", manifest.as_bytes()), put("head", &[])])?;
        }

        // Each entry needs a revision of its own, and a version of the head.
        for (previous, entry) in (last_index..).zip(&log.entries) {
            let key = format!("entries/{previous:020}/{:016x}", 0);
            self.change(vec![put(&key, entry), put("head", &[])])?;
        }
        Ok(())
    }
}

/// Returns the log `name` in `keys`, or `None` if its snapshot is damaged.
fn assemble(name: &str, head: &KeyValue, keys: &LogKeys) -> Option<ExportedLog> {
    let mut snapshot = None;
    if let Some(manifest) = keys.get(&format!("{name}/snapshot")) {
        let fields = manifest.value_str().ok()?.split(' ').map(str::parse::<u64>);
        let [Ok(index), Ok(_), Ok(chunks)] = fields.collect::<Vec<_>>()[..] else {
            return None;
        };

        let mut bytes = Vec::new();
        for number in 0..chunks {
            let chunk = keys.get(&format!("{name}/chunks/{index:020}/{number}"))?;
            bytes.extend_from_slice(chunk.value());
        }
        snapshot = Some(bytes.into());
    }

    // Another log's name can begin like these keys, but not continue with a number of 20 digits.
    let entries = keys.range(format!("{name}/entries/0")..format!("{name}/entries/2"));
    let mut entries: Vec<_> = entries.map(|(_, entry)| entry).collect();
    entries.sort_by_key(|entry| entry.mod_revision());

    let entries = entries.iter().map(|entry| entry.value());
    Some(ExportedLog {
        name: name.to_owned(),
        snapshot,
        entries: entries.map(Bytes::copy_from_slice).collect(),
        last_index: head.version().cast_unsigned(),
    })
}

impl LogDestination for EtcdTransfer {
    fn takes(&self, name: &str) -> bool {
        // The decisions are the application's data, so a node keeps them in its database.
        name != LogId::Decisions.name()
    }

    fn write(&self, logs: &[ConvertedLog]) -> Result<(), Failure> {
        let all = DeleteOptions::new().with_prefix();
        self.change(vec![TxnOp::delete(self.0.key("logs/"), Some(all))])?;

        logs.iter().try_for_each(|log| self.write_log(log))
    }
}
