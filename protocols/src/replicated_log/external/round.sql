-- Nodes of several releases share this function, so a change needs a new name.
--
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
    election record;
    member_count integer;
BEGIN
    -- A standby that is only behind has lost nothing, and could not record a loss.
    IF pg_is_in_recovery() THEN
        RAISE 'the server is a standby' USING ERRCODE = 'read_only_sql_transaction';
    END IF;

    ignored := set_config('search_path', coalesce(schema_name, current_setting('search_path')), true);
    -- The caller has given up by then, and its next rounds must not pile up.
    ignored := set_config('lock_timeout', (own_ttl / 2)::text, true);
    -- The tables look too small for their indexes. The cost of a disabled plan would start the JIT.
    ignored := set_config('enable_seqscan', 'off', true);
    ignored := set_config('enable_bitmapscan', 'off', true);
    ignored := set_config('jit', 'off', true);

    SELECT store_id, unfenced_end, cluster_id, has_lost_data,
        (SELECT is_restored FROM greenroom_restore) AS is_restored,
        (SELECT version FROM greenroom_members WHERE process = own_process
            ORDER BY version DESC LIMIT 1) AS version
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

    IF known IS NOT NULL OR 0 = ANY (claimed_versions) THEN
        -- An update, so that a concurrent insertion waits or fails at each isolation level.
        UPDATE greenroom_cluster
            SET processes = ARRAY(SELECT unnest(processes) UNION SELECT own_process),
                elections = ARRAY(SELECT unnest(elections) UNION SELECT unnest(claimed));
    END IF;

    IF known IS NOT NULL THEN
        UPDATE greenroom_origin SET server_id = DEFAULT, major_version = DEFAULT;
        INSERT INTO greenroom_members SELECT own_process, own_name, own_generation, own_nonce,
                own_address, own_key, own_settings, own_ttl, 0, '{}', '{}', false
            WHERE NOT EXISTS (
                SELECT FROM greenroom_cluster, unnest(processes) AS listed, LATERAL (
                    SELECT * FROM greenroom_members WHERE process = listed
                    ORDER BY version DESC LIMIT 1
                ) AS member
                WHERE process = own_process OR (process <> ALL (known) AND NOT has_left)
            );
    END IF;

    -- A round that has timed out can arrive after a later one.
    UPDATE greenroom_members
        SET version = own_version, logs = own_logs, healths = own_healths, has_left = own_has_left
        WHERE process = own_process
            AND version >= coalesce(stored.version, 0) AND version < own_version;

    IF FOUND THEN
        -- In one order, so that two rounds cannot deadlock.
        FOR election IN
            SELECT log, version FROM greenroom_cluster, unnest(elections) AS listed, LATERAL (
                SELECT * FROM greenroom_leaders WHERE log = listed ORDER BY version DESC LIMIT 1
            ) AS leader
            WHERE process = own_process OR log = ANY (claimed) ORDER BY log
        LOOP
            -- A renewal and a takeover change the same row, so only one of them can succeed.
            UPDATE greenroom_leaders SET version = version + 1, process = CASE
                    WHEN own_has_left
                        OR (log, term) IN (SELECT * FROM unnest(released, released_terms))
                    THEN NULL ELSE process
                END
                WHERE log = election.log AND version >= election.version AND process = own_process;

            CONTINUE WHEN election.log <> ALL (claimed);
            UPDATE greenroom_leaders SET process = own_process, name = own_name,
                    ttl_millis = own_ttl, term = term + 1, version = version + 1
                WHERE log = election.log
                    AND version = claimed_versions[array_position(claimed, election.log)];
        END LOOP;

        IF 0 = ANY (claimed_versions) THEN
            INSERT INTO greenroom_leaders SELECT fresh, own_process, own_name, own_ttl, 1, 1
                FROM unnest(claimed, claimed_versions) AS claim(fresh, seen)
                WHERE seen = 0 AND NOT EXISTS (SELECT FROM greenroom_leaders WHERE log = fresh);
        END IF;

        FOR place IN 1..cardinality(dead) LOOP
            PERFORM FROM greenroom_members
                WHERE process = dead[place] AND version = dead_versions[place] FOR UPDATE SKIP LOCKED;
            CONTINUE WHEN NOT FOUND;
            DELETE FROM greenroom_members WHERE process = dead[place] AND version = dead_versions[place];
        END LOOP;
    END IF;

    RETURN QUERY
        SELECT NULL::text, NULL::bigint, process, name, generation, nonce, address, public_key,
            settings, ttl_millis, version, logs, healths, has_left
        FROM greenroom_cluster, unnest(processes) AS listed, LATERAL (
            SELECT * FROM greenroom_members WHERE process = listed ORDER BY version DESC LIMIT 1
        ) AS member;

    -- Looking for a member that has been removed would visit all of its versions.
    GET DIAGNOSTICS member_count = ROW_COUNT;
    PERFORM FROM greenroom_cluster WHERE cardinality(processes) > member_count
        FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        UPDATE greenroom_cluster SET processes = ARRAY(
            SELECT process FROM unnest(processes) AS listed, LATERAL (
                SELECT * FROM greenroom_members WHERE process = listed ORDER BY version DESC LIMIT 1
            ) AS member
        );
    END IF;

    RETURN QUERY
        SELECT log, term, process, name, NULL::bigint, NULL::bigint, NULL::text, NULL::bytea,
            NULL::text, ttl_millis, version, NULL::text[], NULL::smallint[], NULL::boolean
        FROM greenroom_cluster, unnest(elections) AS listed, LATERAL (
            SELECT * FROM greenroom_leaders WHERE log = listed ORDER BY version DESC LIMIT 1
        ) AS leader;

    -- The commit must be durable, or warn that it is not.
    ignored := set_config('client_min_messages', 'warning', true);
    IF current_setting('synchronous_commit') = 'off' THEN
        ignored := set_config('synchronous_commit', 'on', true);
    END IF;
END $$;
