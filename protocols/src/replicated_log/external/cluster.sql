-- The tables of a cluster that runs on PostgreSQL alone. No column holds a time: a row has expired
-- once a node has seen the same `version` for long enough on its own clock.
--
-- While any snapshot is open, PostgreSQL keeps all old versions of the members and the leaders. So
-- their keys end in `version`, and a round reads only the last entry for each process or log. The
-- lock on `greenroom_cluster` keeps those unique, since an index for that would visit each version.

-- It has a row only if the cluster runs on PostgreSQL alone. It lists the rows of the members in
-- `processes`, and those of the leaders in `elections`.
CREATE TABLE IF NOT EXISTS greenroom_cluster (
    cluster_id smallint NOT NULL, has_lost_data boolean NOT NULL DEFAULT false,
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    processes bigint[] NOT NULL DEFAULT '{}', elections text[] NOT NULL DEFAULT '{}'
);

-- Where this very table was created. A copy that was restored from a dump has another OID, or is on
-- another server, where the same steps yield the same OID. A failover and `VACUUM FULL` change
-- neither. `pg_upgrade` changes the server's ID, but also its version.
CREATE TABLE IF NOT EXISTS greenroom_origin (
    table_id oid PRIMARY KEY,
    server_id bigint NOT NULL DEFAULT (pg_control_system()).system_identifier,
    major_version integer NOT NULL DEFAULT current_setting('server_version_num')::integer / 10000
);
INSERT INTO greenroom_origin SELECT 'greenroom_origin'::regclass
    WHERE NOT EXISTS (SELECT FROM greenroom_origin);

CREATE OR REPLACE VIEW greenroom_restore AS
    SELECT table_id <> origin.tableoid OR (
        server_id <> (pg_control_system()).system_identifier
            AND major_version = current_setting('server_version_num')::integer / 10000
    ) AS is_restored FROM greenroom_origin AS origin;

-- A copy by `CREATE DATABASE ... TEMPLATE` differs only in the OID of the database. A failover and a
-- rename keep that, and so does `pg_upgrade` to PostgreSQL 15 or later. It is a row of an existing
-- table, so that a node can add it to the schema of an earlier release without owning that.
INSERT INTO greenroom_owners
    SELECT 'database', oid::bigint, 0 FROM pg_database WHERE datname = current_database()
    ON CONFLICT DO NOTHING;

-- One row for each process. `version` counts its rounds. It stands for election in `logs`, each with
-- the health at the same position. The row of an operator's command only publishes its key: it has
-- no address, and has left from the start.
CREATE TABLE IF NOT EXISTS greenroom_members (
    process bigint, name text NOT NULL, generation bigint NOT NULL,
    nonce bigint NOT NULL, address text NOT NULL, public_key bytea NOT NULL, settings text NOT NULL,
    ttl_millis bigint NOT NULL, version bigint NOT NULL, logs text[] NOT NULL,
    healths smallint[] NOT NULL, has_left boolean NOT NULL, PRIMARY KEY (process, version)
);

-- One row for each log, which is never deleted, so `term` never falls. Each change raises `version`.
-- `process` is null if the leader has resigned.
CREATE TABLE IF NOT EXISTS greenroom_leaders (
    log text, process bigint, name text NOT NULL, ttl_millis bigint NOT NULL,
    term bigint NOT NULL, version bigint NOT NULL, PRIMARY KEY (log, version)
);

-- The voters of each CRDT replicator, separated by spaces. `format` fences the earlier releases,
-- as in `greenroom_owners`.
CREATE TABLE IF NOT EXISTS greenroom_replicators (
    name text, voters text NOT NULL, version bigint NOT NULL,
    format smallint DEFAULT 3, PRIMARY KEY (name, format)
);
