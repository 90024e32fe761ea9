//! The health checks of a node's disks and of the entity store in its logs.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use greenroom_durable::store::{
    EntityStore, Owner, Page, Rejection, Scan, ShardWrite, StoreFuture,
};
use greenroom_protocols::host::are_descriptors_exhausted;
use greenroom_protocols::journal::JournalStore;
use tokio::time::timeout;

use super::handle::Backend;
use super::providers::Data;
use crate::node::Check;

impl Backend {
    pub(super) fn add_local_checks(&self) {
        let health = &self.providers.local.registry.health;
        let stores = &self.providers.stores;
        for (name, store) in [("replicated", &stores.replicated), ("local", &stores.local)] {
            health.add_check(disk_check(name, store, health.config.max_disk_latency));
        }

        let problem = "the process has no free file descriptor; close connections, or raise the \
                       limit with `ulimit -n` or `LimitNOFILE`";
        let check = || ready(are_descriptors_exhausted().then(|| problem.to_owned())).boxed();
        health.add_check(Arc::new(check));
    }

    /// Returns `store` with a health check, unless the databases have their own.
    pub(crate) fn check_health_of(&self, store: Arc<dyn EntityStore>) -> Arc<dyn EntityStore> {
        if !matches!(self.providers.data, Data::Embedded) {
            return store;
        }

        let store = Arc::new(CheckedStore {
            store,
            needs_check: AtomicBool::new(false),
            has_written: AtomicBool::new(false),
        });

        let health = &self.providers.local.registry.health;
        let checked = Arc::clone(&store);
        let limit = health.config.timeout;
        health.add_check(Arc::new(move || Arc::clone(&checked).check(limit).boxed()));

        store
    }
}

fn disk_check(name: &'static str, store: &JournalStore, limit: Duration) -> Check {
    let store = store.clone();
    Arc::new(move || {
        let latency = store.write_latency();
        if latency <= limit {
            return ready(None).boxed();
        }

        // A node that has given up its work may write nothing that shows a recovery.
        store.probe();

        let problem = format!(
            "a write to the {name} journals takes {} ms, which is above `health.max_disk_latency`",
            latency.as_millis()
        );
        ready(Some(problem)).boxed()
    })
}

/// A store that is checked only while it is in use or failing, so an idle cluster sends nothing.
#[derive(Debug)]
struct CheckedStore {
    store: Arc<dyn EntityStore>,
    needs_check: AtomicBool,
    /// Whether a write has been acknowledged since the last check began.
    has_written: AtomicBool,
}

impl CheckedStore {
    async fn check(self: Arc<Self>, limit: Duration) -> Option<String> {
        if !self.needs_check.swap(false, Ordering::Relaxed) {
            return None;
        }

        let scan = Scan {
            shard: 0,
            keys: vec![]..vec![],
            limit: 1,
            sequence: None,
            skip: None,
        };

        self.has_written.store(false, Ordering::Relaxed);
        let problem = match timeout(limit, self.store.read("greenroom.health", &[scan])).await {
            Ok(Ok(_)) => return None,
            Ok(Err(error)) => format!("failed: {error}"),
            // It is only busy, and its shards would overload the next node as well.
            Err(_) if self.has_written.load(Ordering::Relaxed) => return None,
            Err(_) => "does not respond".to_owned(),
        };

        // A failing store is checked again even if nothing uses it.
        self.needs_check.store(true, Ordering::Relaxed);
        Some(format!("the entity store {problem}"))
    }

    fn used(&self) -> &dyn EntityStore {
        self.needs_check.store(true, Ordering::Relaxed);
        &*self.store
    }
}

impl EntityStore for CheckedStore {
    fn max_write_size(&self) -> usize {
        self.store.max_write_size()
    }

    fn max_concurrent_writes(&self) -> usize {
        self.store.max_concurrent_writes()
    }

    fn buffer_size(&self) -> usize {
        self.store.buffer_size()
    }

    fn can_pipeline(&self) -> bool {
        self.store.can_pipeline()
    }

    fn partition_of(&self, shard: u32) -> usize {
        self.store.partition_of(shard)
    }

    fn space_alarm(&self) -> Option<String> {
        self.store.space_alarm()
    }

    fn claim<'a>(
        &'a self,
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>> {
        self.used().claim(entity_type, shard_count, claims)
    }

    fn write<'a>(
        &'a self,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        let written = self.used().write(writes);
        Box::pin(written.inspect(|result| {
            if result.is_ok() {
                self.has_written.store(true, Ordering::Relaxed);
            }
        }))
    }

    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        self.used().read(entity_type, scans)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    /// Acknowledges writes, and never answers a read.
    #[derive(Debug)]
    struct SlowReads;

    impl EntityStore for SlowReads {
        fn max_write_size(&self) -> usize {
            1
        }

        fn claim<'a>(
            &'a self,
            _: &'a str,
            _: u32,
            _: &'a [(u32, Owner)],
        ) -> StoreFuture<'a, Result<u64, Rejection>> {
            Box::pin(pending())
        }

        fn write<'a>(&'a self, _: &'a [Arc<ShardWrite>]) -> StoreFuture<'a, Result<(), Rejection>> {
            Box::pin(ready(Ok(Vec::new())))
        }

        fn read<'a>(&'a self, _: &'a str, _: &'a [Scan]) -> StoreFuture<'a, Page> {
            Box::pin(pending())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_store_is_healthy_only_while_it_acknowledges_writes() {
        let store = Arc::new(CheckedStore {
            store: Arc::new(SlowReads),
            needs_check: AtomicBool::new(true),
            has_written: AtomicBool::new(false),
        });
        let check = || Arc::clone(&store).check(Duration::from_secs(1));

        let (problem, _) = futures::future::join(check(), async { store.write(&[]).await }).await;
        assert_eq!(problem, None);
        assert_eq!(check().await.unwrap(), "the entity store does not respond");
    }
}
