//! Two services that use the same servers, and both leave `cluster.name` unset.

use futures::future::join_all;
use greenroom::System;
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::postgres::Postgres;
use greenroom::unstable::postgres::move_shards;
use greenroom_support::{etcd, postgres};
use tempfile::TempDir;

use crate::shop::{add, assert_contains, counters, sole_voter, stop};

const SCHEMA: &str = "greenroom_greenroom";

/// Delays a claim between its check and its commit.
const SLOW_CLAIM: &str = "
    CREATE FUNCTION public.delay() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_sleep(1); RETURN NEW; END';
    CREATE TRIGGER delay BEFORE INSERT ON greenroom_greenroom.greenroom_owners
        FOR EACH ROW WHEN (NEW.name LIKE 'system %') EXECUTE FUNCTION public.delay()";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Backend {
    PostgresAlone,
    RaftAndPostgres,
    EtcdAlone,
    EtcdAndPostgres,
}

struct Servers {
    backend: Backend,
    postgres: postgres::Server,
    etcd: Option<etcd::Server>,
    dirs: TempDir,
}

impl Servers {
    fn start(backend: Backend) -> Self {
        let postgres = postgres::Server::start_with_options("-c fsync=off");
        let has_etcd = matches!(backend, Backend::EtcdAlone | Backend::EtcdAndPostgres);
        Self {
            backend,
            postgres: postgres.expect("PostgreSQL is installed"),
            etcd: has_etcd.then(etcd::Server::start),
            dirs: TempDir::new().expect("a directory"),
        }
    }

    /// Returns the settings of the node on `host`, which has its own data directory.
    fn node(&self, host: &str) -> ClusterBuilder {
        let mut builder = Cluster::builder()
            .data_dir(self.dirs.path().join(host))
            .toml("sharding.shard_count = 4");
        if self.backend != Backend::EtcdAlone {
            builder = builder.postgres(self.postgres.connection_string());
        }

        match (&self.etcd, self.backend) {
            (Some(etcd), _) => builder.etcd([etcd.url()]).node_name(host),
            (None, Backend::RaftAndPostgres) => sole_voter(builder),
            (None, _) => builder.listen("127.0.0.1:0"),
        }
    }

    /// Leaves the servers as an earlier release did.
    fn forget_owner(&self) {
        if self.backend != Backend::EtcdAlone {
            let table = format!("{SCHEMA}.greenroom_owners");
            let delete = format!("DELETE FROM {table} WHERE name LIKE 'system %'");
            self.postgres.psql(&delete);
        }

        if let Some(etcd) = &self.etcd {
            etcd.etcdctl(&["del", "/greenroom/greenroom/system"]);
        }
    }

    /// Returns all that the servers store.
    fn contents(&self) -> String {
        let mut dump = self.postgres.client("pg_dump");
        let dump = dump.arg(self.postgres.connection_string()).output();
        let dump = String::from_utf8(dump.expect("run pg_dump").stdout).expect("UTF-8");

        // Recent versions put a random key into these commands.
        let mut contents =
            String::from_iter(dump.lines().filter(|line| !line.contains("restrict ")));
        if let Some(etcd) = &self.etcd {
            contents += &etcd.etcdctl(&["get", "--prefix", "/", "--write-out=json"]);
        }
        contents
    }
}

async fn start_as(system: &str, builder: ClusterBuilder) -> Result<Cluster, String> {
    let system = System::new(system);
    let started = builder.start(&system).await;
    if started.is_err() {
        system.shutdown().await.expect("a clean shutdown");
    }
    started.map_err(|error| error.to_string())
}

#[track_caller]
fn assert_refusal(error: &str, owner: &str, refused: &str) {
    let systems = format!("belongs to the system {owner:?}, not to {refused:?}");
    let remedies = ["`cluster.name = \"greenroom\"`", "choose another name"];
    assert_contains(error, &[&systems, remedies[0], remedies[1]]);
}

async fn check_ownership(backend: Backend) {
    let servers = Servers::start(backend);
    let visit = async |system: &str, builder: ClusterBuilder| {
        let node = start_as(system, builder).await.expect("the node starts");
        let mut count = None;
        if backend != Backend::EtcdAlone {
            count = Some(add(&counters(&node).await, "visits", 1).await);
        }
        stop(&node).await;
        count
    };
    let explicit = || servers.node("n1").cluster_name("greenroom");

    // A system that sets the default name becomes the owner too.
    assert_eq!(visit("shop", explicit()).await.unwrap_or(1), 1);
    let error = start_as("forum", servers.node("n9")).await.unwrap_err();
    assert_refusal(&error, "shop", "forum");

    // A node that is refused for another reason does not.
    servers.forget_owner();
    let resharded = servers.node("n9").toml("sharding.shard_count = 5");
    let error = start_as("forum", resharded).await.unwrap_err();
    assert_contains(&error, &["`sharding.shard_count`"]);

    assert_eq!(visit("shop", servers.node("n1")).await.unwrap_or(2), 2);

    // The owner is the reason, whatever else differs.
    let before = servers.contents();
    for settings in ["", "cluster.id = 1", "sharding.shard_count = 5"] {
        let error = start_as("forum", servers.node("n2").toml(settings)).await;
        assert_refusal(&error.unwrap_err(), "shop", "forum");
    }
    assert!(servers.contents() == before, "{backend:?} has changed");
    assert!(!servers.dirs.path().join("n2").exists(), "{backend:?}");

    // Both remedies work, and the owner keeps its data.
    let separate = servers.node("n2").cluster_name("forum");
    assert_eq!(visit("forum", separate).await.unwrap_or(1), 1);
    assert_eq!(visit("forum", explicit()).await.unwrap_or(3), 3);
    assert_eq!(visit("shop", servers.node("n1")).await.unwrap_or(4), 4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn database_belongs_to_the_first_system_without_a_cluster_name_smoke() {
    check_ownership(Backend::PostgresAlone).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and etcd"]
async fn data_belongs_to_the_first_system_on_the_other_backends() {
    for backend in [
        Backend::RaftAndPostgres,
        Backend::EtcdAlone,
        Backend::EtcdAndPostgres,
    ] {
        check_ownership(backend).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and etcd"]
async fn one_of_the_systems_that_start_together_wins() {
    const SYSTEMS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

    for backend in [
        Backend::PostgresAlone,
        Backend::RaftAndPostgres,
        Backend::EtcdAlone,
        Backend::EtcdAndPostgres,
    ] {
        let servers = Servers::start(backend);
        // The claim must not depend on the server's default, or on the tests' short lock timeout.
        let strict = "ALTER ROLE greenroom SET default_transaction_isolation = 'repeatable read'";
        servers.postgres.psql(strict);
        let url = servers.postgres.connection_string().replace("500ms", "30s");

        // On a new schema, the nodes wait for its creation, so their claims rarely overlap.
        if backend == Backend::PostgresAlone {
            let explicit = servers.node("n1").cluster_name("greenroom");
            stop(&start_as("tool", explicit).await.unwrap()).await;
            servers.forget_owner();
            servers.postgres.psql(SLOW_CLAIM);
        }

        let starts = SYSTEMS.map(|system| match backend {
            Backend::EtcdAlone => start_as(system, servers.node(system)),
            _ => start_as(system, servers.node(system).postgres(&url)),
        });
        let results = join_all(starts).await;

        let winners = Vec::from_iter(results.iter().flatten());
        assert_eq!(winners.len(), 1, "{backend:?}: {results:?}");
        for (system, result) in SYSTEMS.iter().zip(&results) {
            if let Err(error) = result {
                assert_refusal(error, winners[0].system().name(), system);
            }
        }

        stop(winners[0]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn restore_and_move_keep_the_owner_and_an_import_has_none() {
    let servers = Servers::start(Backend::PostgresAlone);
    let server = &servers.postgres;
    let url = |database: &str| {
        let url = server.connection_string();
        url.replace("dbname=postgres", &format!("dbname={database}"))
    };
    let node = |database: &str| servers.node("n1").postgres(url(database));
    stop(&start_as("shop", node("postgres")).await.unwrap()).await;

    server.restore(&server.dump(SCHEMA));
    node("postgres").raise_cluster_id(1).await.unwrap();
    let error = start_as("forum", node("postgres")).await.unwrap_err();
    assert_refusal(&error, "shop", "forum");

    server.psql("CREATE DATABASE moved");
    let [source, target] =
        ["postgres", "moved"].map(|name| Postgres::new(&url(name)).unwrap().schema(SCHEMA));
    let shards = "0-3".parse().unwrap();
    move_shards(&source, &target, shards, |_| {}).await.unwrap();
    let error = start_as("forum", node("moved")).await.unwrap_err();
    assert_refusal(&error, "shop", "forum");
    assert_contains(&error, &[SCHEMA, "the database \"moved\""]);
    stop(&start_as("shop", node("moved")).await.unwrap()).await;

    server.psql("CREATE DATABASE imported");
    let file = servers.dirs.path().join("shop.export");
    let exported = node("moved").export(&file, Vec::new(), |_| {}).await;
    exported.unwrap();
    node("imported").import(&file, |_| {}).await.unwrap();
    stop(&start_as("forum", node("imported")).await.unwrap()).await;
}
