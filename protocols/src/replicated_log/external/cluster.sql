-- The tables of a cluster that runs on PostgreSQL alone. Nodes of several releases share the
-- function, so a change needs a new name. No column holds a time: a row has expired once a node has
-- seen the same `version` for long enough on its own clock.

-- It has a row only if the cluster runs on PostgreSQL alone.
CREATE TABLE IF NOT EXISTS greenroom_cluster (
    cluster_id smallint NOT NULL, has_lost_data boolean NOT NULL DEFAULT false,
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row)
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
-- the health at the same position.
CREATE TABLE IF NOT EXISTS greenroom_members (
    process bigint PRIMARY KEY, name text NOT NULL, generation bigint NOT NULL,
    nonce bigint NOT NULL, address text NOT NULL, public_key bytea NOT NULL, settings text NOT NULL,
    ttl_millis bigint NOT NULL, version bigint NOT NULL, logs text[] NOT NULL,
    healths smallint[] NOT NULL, has_left boolean NOT NULL
);

-- One row for each log, which is never deleted, so `term` never falls. Each change raises `version`.
-- `process` is null if the leader has resigned.
CREATE TABLE IF NOT EXISTS greenroom_leaders (
    log text PRIMARY KEY, process bigint, name text NOT NULL, ttl_millis bigint NOT NULL,
    term bigint NOT NULL, version bigint NOT NULL
);

-- The voters of each CRDT replicator, separated by spaces. `format` fences the earlier releases,
-- as in `greenroom_owners`.
CREATE TABLE IF NOT EXISTS greenroom_replicators (
    name text, voters text NOT NULL, version bigint NOT NULL,
    format smallint DEFAULT 3, PRIMARY KEY (name, format)
);

-- Runs one round of `own_process`, and returns all members and all leaders. A member has no
-- `leader_of`. The round has had its effect if and only if the process then has `own_version`.
--
-- With `known`, the process registers, unless there is a member that it does not know. The other
-- arrays come in pairs: a key, and the version or the term at which it must still be.
CREATE OR REPLACE FUNCTION greenroom_round_v3(
    schema_name text, own_store text, own_cluster smallint, acknowledged bigint, known bigint[],
    own_process bigint, own_name text, own_generation bigint, own_nonce bigint, own_address text,
    own_key bytea, own_settings text, own_ttl bigint, own_version bigint, own_logs text[],
    own_healths smallint[], own_has_left boolean, dead bigint[], dead_versions bigint[],
    claimed text[], claimed_versions bigint[], released text[], released_terms bigint[]
) RETURNS TABLE (
    leader_of text, term bigint, process bigint, name text, generation bigint, nonce bigint,
    address text, public_key bytea, settings text, ttl_millis bigint, version bigint, logs text[],
    healths smallint[], has_left boolean
) LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    ignored text;
    stored record;
BEGIN
    -- A standby that is only behind has lost nothing, and could not record a loss.
    IF pg_is_in_recovery() THEN
        RAISE 'the server is a standby' USING ERRCODE = 'read_only_sql_transaction';
    END IF;

    ignored := set_config('search_path', coalesce(schema_name, current_setting('search_path')), true);
    -- The caller has given up by then, and its next rounds must not pile up.
    ignored := set_config('lock_timeout', (own_ttl / 2)::text, true);

    SELECT store_id, unfenced_end, cluster_id, has_lost_data,
        (SELECT is_restored FROM greenroom_restore) AS is_restored,
        (SELECT version FROM greenroom_members WHERE process = own_process) AS version
        INTO stored FROM greenroom_database LEFT JOIN greenroom_cluster ON true;
    IF stored.store_id IS DISTINCT FROM own_store THEN
        RAISE 'the schema was replaced' USING ERRCODE = 'GR001';
    ELSIF stored.unfenced_end = 0 THEN
        RAISE 'shard 0 has moved; restart this node with the new `postgres.databases`';
    ELSIF stored.cluster_id IS DISTINCT FROM own_cluster THEN
        RAISE 'the cluster ID has changed from % to %', own_cluster, stored.cluster_id
            USING ERRCODE = 'GR001';
    ELSIF stored.is_restored IS NOT FALSE THEN
        RAISE 'the schema was restored from a dump' USING ERRCODE = 'GR001';
    ELSIF stored.has_lost_data THEN
        RAISE 'another node has found that commits are missing' USING ERRCODE = 'GR001';
    ELSIF stored.version < acknowledged THEN
        RAISE 'the last renewals of this node are missing' USING ERRCODE = 'GR001';
    END IF;

    IF known IS NOT NULL THEN
        -- An update, so that a concurrent registration waits or fails at each isolation level.
        UPDATE greenroom_cluster SET cluster_id = cluster_id;
        UPDATE greenroom_origin SET server_id = DEFAULT, major_version = DEFAULT;
        INSERT INTO greenroom_members SELECT own_process, own_name, own_generation, own_nonce,
                own_address, own_key, own_settings, own_ttl, 0, '{}', '{}', false
            WHERE NOT EXISTS (
                SELECT FROM greenroom_members WHERE process <> ALL (known) AND NOT has_left
            )
            ON CONFLICT DO NOTHING;
    END IF;

    -- A round that has timed out can arrive after a later one.
    UPDATE greenroom_members
        SET version = own_version, logs = own_logs, healths = own_healths, has_left = own_has_left
        WHERE process = own_process AND version < own_version;

    IF FOUND THEN
        -- In one order, so that two rounds cannot deadlock.
        PERFORM FROM greenroom_leaders WHERE process = own_process OR log = ANY (claimed)
            ORDER BY log FOR UPDATE;

        -- A renewal and a takeover change the same row, so only one of them can succeed.
        UPDATE greenroom_leaders SET version = version + 1, process = CASE
                WHEN own_has_left OR (log, term) IN (SELECT * FROM unnest(released, released_terms))
                THEN NULL ELSE process
            END
            WHERE process = own_process;

        IF cardinality(claimed) > 0 THEN
            INSERT INTO greenroom_leaders AS it
                SELECT log, own_process, own_name, own_ttl, 1, seen + 1
                FROM unnest(claimed, claimed_versions) AS claim(log, seen) ORDER BY log
                ON CONFLICT (log) DO UPDATE SET process = own_process, name = own_name,
                    ttl_millis = own_ttl, term = it.term + 1, version = excluded.version
                WHERE it.version + 1 = excluded.version;
        END IF;

        IF cardinality(dead) > 0 THEN
            DELETE FROM greenroom_members WHERE process IN (
                SELECT process FROM greenroom_members
                WHERE (process, version) IN (SELECT * FROM unnest(dead, dead_versions))
                FOR UPDATE SKIP LOCKED
            );
        END IF;
    END IF;

    RETURN QUERY
        SELECT NULL::text, NULL::bigint, process, name, generation, nonce, address, public_key,
            settings, ttl_millis, version, logs, healths, has_left FROM greenroom_members
        UNION ALL
        SELECT log, term, process, name, NULL, NULL, NULL, NULL, NULL, ttl_millis, version, NULL,
            NULL, NULL FROM greenroom_leaders;

    -- The commit must be durable, or warn that it is not.
    ignored := set_config('client_min_messages', 'warning', true);
    IF current_setting('synchronous_commit') = 'off' THEN
        ignored := set_config('synchronous_commit', 'on', true);
    END IF;
END $$;
