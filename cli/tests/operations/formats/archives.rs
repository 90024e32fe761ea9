//! The archives with a counter, its request IDs and its timer, and a replicated log.

use std::fs;

use greenroom_harness::http::send;
use greenroom_harness::{Rig, assert_contains};
use greenroom_support::wait::eventually;
use rustix::process::Signal;

use super::site::{Backend, Site};

const FORMATS: [u32; 2] = [1, 2];

const REFUSAL: &str = "format that this release cannot read";

/// Starts the node, checks the data of an archive, and stops it.
pub(super) async fn read(rig: &mut Rig, source: &str) {
    rig.start(&["n1"]).await;
    assert_eq!(rig.increment("n1", "visits", "first").await, 1, "{source}");
    assert_eq!(rig.increment("n1", "visits", "third").await, 3, "{source}");
    assert_eq!(rig.get("n1", "/kv/greeting").await.1, "hello", "{source}");

    let url = format!("http://{}/counters/visits/timer", rig.nodes["n1"].http);
    assert_eq!(send(rig.client.delete(url)).await.1, "true", "{source}");
    assert!(rig.stop("n1", Signal::TERM).await);
}

#[tokio::test]
async fn data_directory_backup_and_export_are_read_unless_they_are_newer_smoke() {
    for format in FORMATS {
        let name = format!("embedded-{format}");
        let mut site = Site::unpack(Backend::Embedded, &name);
        read(&mut site.rig, &name).await;

        let restore = site.restore_command();
        for (file, command) in [("backup", restore.as_str()), ("export", "import")] {
            let file = site.path(file);
            let newer = site.path("newer");
            let mut bytes = fs::read(&file).unwrap();

            // The version follows the eight magic bytes.
            bytes[8] = u8::MAX;
            fs::write(&newer, bytes).unwrap();

            site.lose_data();
            let cli = site.offline();
            cli.fails(&format!("{command} {newer}"), &["that wrote it"])
                .await;
            cli.ok(&format!("{command} {file}")).await;
            read(&mut site.rig, &format!("{name}: {file}")).await;
        }
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn database_is_read_unless_it_is_newer_smoke() {
    for format in FORMATS {
        let name = format!("postgres-{format}");
        let mut site = Site::unpack(Backend::Postgres, &name);
        read(&mut site.rig, &name).await;

        site.database().psql(
            "ALTER FUNCTION greenroom_greenroom.greenroom_read_v3 RENAME TO greenroom_read_v99;
            CREATE TABLE before AS TABLE greenroom_greenroom.greenroom_records",
        );
        site.rig.spawn("n1");

        // As for other faults of a database, the node keeps running, but does not become ready.
        let is_refused = async || site.rig.log("n1").matches(REFUSAL).count() >= 3;
        eventually("the node reports the format repeatedly", is_refused).await;
        assert_eq!(site.rig.get("n1", "/readyz").await.0, 503);

        site.database().psql(
            "DO $$ BEGIN
                ASSERT (SELECT array_agg(it::text ORDER BY it::text) FROM before it) =
                    (SELECT array_agg(it::text ORDER BY it::text)
                     FROM greenroom_greenroom.greenroom_records it);
            END $$",
        );
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn only_the_owner_migrates_a_schema_and_other_roles_keep_their_grants() {
    let mut site = Site::unpack(Backend::Postgres, "postgres-1");
    site.database().psql(
        "CREATE ROLE shop LOGIN;
        GRANT USAGE ON SCHEMA greenroom_greenroom TO shop;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA greenroom_greenroom TO shop;
        REVOKE ALL ON ALL FUNCTIONS IN SCHEMA greenroom_greenroom FROM PUBLIC;
        GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA greenroom_greenroom TO shop",
    );
    let owner = site.database().connection_string();
    let restricted = owner.replace("user=greenroom", "user=shop");
    assert_ne!(restricted, owner);

    let before = site.dump();
    site.rig.settings.insert("postgres.url", restricted.clone());
    site.rig.spawn("n1");
    let log = site.rig.failure("n1").await;
    assert_contains(&log, &["format 1", "once with the role greenroom"]);
    assert!(!log.contains("upgrading"), "{log}");
    assert_eq!(site.dump(), before);

    site.rig.settings.insert("postgres.url", owner);
    site.rig.start(&["n1"]).await;
    assert!(site.rig.stop("n1", Signal::TERM).await);

    site.rig.settings.insert("postgres.url", restricted);
    read(&mut site.rig, "another role").await;
}

#[tokio::test]
#[ignore = "requires etcd and PostgreSQL"]
async fn etcd_keys_are_read_unless_they_are_newer_smoke() {
    for format in FORMATS {
        let name = format!("etcd-{format}");
        let mut site = Site::unpack(Backend::Etcd, &name);
        read(&mut site.rig, &name).await;

        let server = site.etcd.as_ref().unwrap();
        let key = "/greenroom/greenroom/settings";
        let settings = || server.etcdctl(&["get", "--print-value-only", key]);
        let newer = settings().replace("format=3", "format=99");
        server.etcdctl(&["put", key, newer.trim_end()]);
        site.rig.spawn("n1");
        assert_contains(&site.rig.failure("n1").await, &[REFUSAL]);
        assert_eq!(settings(), newer);
    }
}
