//! A migration survives a crash at each of its writes.

use greenroom_support::wait::eventually;

use super::archives::read;
use super::site::{Backend, Site};

/// Ends the session of a migration after its statement number `crash_at`. A rollback does not reset
/// a sequence.
const INSTALL_CRASH: &str = "
    CREATE SEQUENCE statements; CREATE TABLE crash AS SELECT 0 AS crash_at;
    CREATE FUNCTION count_statement() RETURNS void LANGUAGE sql AS $$
        SELECT pg_terminate_backend(pg_backend_pid()) FROM public.crash
        WHERE CASE WHEN current_setting('application_name') = 'greenroom command'
            THEN nextval('public.statements') = crash_at END
    $$;
    CREATE FUNCTION on_rows() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM public.count_statement(); RETURN NULL; END';
    CREATE FUNCTION on_definition() RETURNS event_trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM public.count_statement(); END';
    DO $$ DECLARE name text; BEGIN
        FOR name IN SELECT tablename FROM pg_tables WHERE schemaname = 'greenroom_greenroom' LOOP
            EXECUTE format('CREATE TRIGGER crash AFTER INSERT OR UPDATE OR DELETE
                ON greenroom_greenroom.%I EXECUTE FUNCTION on_rows()', name);
        END LOOP;
    END $$;
    CREATE EVENT TRIGGER crash ON ddl_command_end EXECUTE FUNCTION on_definition()";

const IS_MIGRATED: &str = "SELECT to_regproc('greenroom_greenroom.greenroom_read_v3') IS NOT NULL";

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn interrupted_migration_leaves_a_schema_as_it_was_slow() {
    let mut site = Site::unpack(Backend::Postgres, "postgres-1");
    site.database().psql(INSTALL_CRASH);
    let before = site.dump();

    for statement in 1.. {
        let reset = format!(
            "UPDATE crash SET crash_at = {statement}; SELECT setval('statements', 1, false)"
        );
        site.database().psql(&reset);
        site.rig.spawn("n1");

        let is_migrated = |site: &Site| site.database().query(IS_MIGRATED) == "t";
        let has_ended = async || site.rig.has_exited("n1") || is_migrated(&site);
        eventually("the migration ends", has_ended).await;
        if is_migrated(&site) {
            assert!(statement > 20, "only {statement} statements were counted");
            break;
        }

        assert!(
            site.dump() == before,
            "statement {statement} has changed it"
        );
    }

    site.rig.kill("n1").await;
    read(&mut site.rig, "the last attempt").await;
}

/// The node is killed at each write and sync of a file, until it serves requests.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[tokio::test]
#[ignore = "slow"]
async fn data_directory_opens_after_a_crash_at_any_write_slow() {
    for write in 1.. {
        let mut site = Site::unpack(Backend::Embedded, "embedded-1");
        site.rig.install_faulty_hosts();
        site.rig.env.insert("CRASH_AT_WRITE", write.to_string());
        site.rig.spawn("n1");

        let has_ended = async || site.rig.has_exited("n1") || site.rig.is_serving("n1").await;
        eventually("the node crashes or serves", has_ended).await;
        if !site.rig.has_exited("n1") {
            assert!(write > 10, "only {write} writes were counted");
            break;
        }

        site.rig.env.remove("CRASH_AT_WRITE");
        read(&mut site.rig, &format!("write {write}")).await;
    }
}
