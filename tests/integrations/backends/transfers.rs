//! An export has the logs of every backend, and an import brings them to every other.

use std::time::Duration;

use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::lock::LockLease;
use greenroom::prelude::*;
use greenroom::replicated_log::{KeyValue, KvCommand};
use greenroom::unstable::backup::token_floor;
use greenroom::unstable::journal::JournalExt;
use greenroom_support::wait::eventually;
use greenroom_support::{etcd, postgres};

const DEADLINE: Duration = Duration::from_secs(90);

/// More entries than two pages, and more bytes than two snapshots of an external log need.
const PUTS: usize = 300;
const VALUE_SIZE: usize = 12_000;

struct Visits;

#[entity(name = "visits", state = u8)]
impl Visits {
    #[message]
    fn count(&self, ctx: &mut EntityContext<Self>) -> u8 {
        *ctx.state_mut() += 1;
        *ctx.state()
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Backend {
    Embedded,
    Postgres,
    Etcd,
}

/// A key of a log, and the version that it got.
struct Written {
    log: &'static str,
    key: String,
    version: u64,
}

/// Checks what earlier clusters have `written`, and adds to it.
async fn use_cluster(cluster: &Cluster, id: u8, written: &mut Vec<Written>) {
    let visits = cluster.durable(|_| Visits).await.unwrap();
    let count = visits.get("shop").count().timeout(DEADLINE).await;
    assert_eq!(count.unwrap(), id + 1);

    let lock = cluster.lock("only").await.unwrap();
    let token = async |lease: LockLease| Some(lease.fence(())?.epoch().number());
    let token = lock.run(DEADLINE, token).await.unwrap().unwrap();
    assert!(token > token_floor(id));

    for (name, puts) in [("small", 2), ("large", PUTS)] {
        let log = cluster.log::<KeyValue>(name).await.unwrap();
        log.wait_for_leadership().await.unwrap();

        for Written { key, version, .. } in written.iter().filter(|put| put.log == name) {
            let key = key.clone();
            let stored = log.read(move |store| store.get(&key).map(|entry| entry.version));
            assert_eq!(stored.await.unwrap(), Some(*version), "cluster {id}");
        }

        for number in 0..puts {
            let key = format!("{id}/{number}");
            let put = KvCommand::Put(key.clone(), vec![id; VALUE_SIZE]);
            let version = log.propose(&put).await.unwrap().unwrap();
            assert!(version > token_floor(id));
            written.push(Written {
                log: name,
                key,
                version,
            });
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and etcd"]
async fn logs_move_between_all_backends_slow() {
    use Backend::{Embedded, Etcd, Postgres};

    let database = postgres::Server::start_with_options("-c fsync=off").unwrap();
    let etcd = etcd::Server::start();
    let root = tempfile::tempdir().unwrap();
    let file = |id: u8| root.path().join(format!("{id}.export"));

    let node = |id: u8, backend| -> ClusterBuilder {
        let builder = Cluster::builder()
            .cluster_name(format!("shop{id}"))
            .node_name("n0")
            .data_dir(root.path().join(id.to_string()))
            .toml(&format!("sharding.shard_count = {}", 2 + id));
        let url = database.connection_string();
        match backend {
            Embedded => builder.cluster_id(id),
            Postgres => builder.postgres(&url).listen("127.0.0.1:0"),
            Etcd => {
                let builder = builder.postgres(&url).etcd([etcd.url()]);
                builder.listen("127.0.0.1:0").cluster_id(id)
            }
        }
    };

    let mut written = Vec::new();
    let backends = [
        Postgres, Postgres, Etcd, Etcd, Embedded, Etcd, Postgres, Embedded,
    ];
    for (id, backend) in (0..).zip(backends) {
        if id > 0 {
            let imported = node(id, backend).import(file(id - 1), |_| {}).await;
            assert!(imported.unwrap().journals.contains(&"large".to_owned()));
        }

        let system = System::new("shop");
        let cluster = node(id, backend).start(&system).await.unwrap();
        use_cluster(&cluster, id, &mut written).await;

        let export = |builder: ClusterBuilder| builder.export(file(id), Vec::new(), |_| {});
        let refused = export(node(id, backend)).await.unwrap_err();
        assert!(refused.to_string().contains("stop all nodes"), "{refused}");

        if backend == Postgres {
            let query = format!("SELECT log FROM greenroom_shop{id}.greenroom_log_snapshots");
            let has_snapshot = async || database.query(&query).contains("large");
            eventually("the large log has a snapshot", has_snapshot).await;
        }

        let has_journal = id >= 5;
        if has_journal {
            let journal = cluster.journal("notes").unwrap();
            journal.claim("the test").await.unwrap();
        }
        system.shutdown().await.unwrap();
        drop(cluster);

        let mut builder = node(id, backend);
        if has_journal {
            let refused = export(builder).await.unwrap_err().to_string();
            assert!(refused.contains("leave_journals"), "{refused}");
            assert!(!file(id).exists());
            builder = node(id, backend).toml("transfer.leave_journals = true");
        }

        let exported = export(builder).await.unwrap();
        assert_eq!(exported.left_behind.len(), usize::from(has_journal));
        assert_eq!(exported.cluster_id, id);
    }

    // etcd has the keys of this name.
    let reused = node(2, Etcd).cluster_id(9).import(file(7), |_| {}).await;
    let refused = reused.unwrap_err().to_string();
    assert!(refused.contains("already has a cluster"), "{refused}");
}
