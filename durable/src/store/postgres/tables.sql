-- The tables and functions of the entity store. Nodes of several releases share the functions, so a
-- change needs a new name. Names are `bytea`, because `text` cannot hold every string.

CREATE TABLE IF NOT EXISTS greenroom_entity_types (
    entity_type bytea PRIMARY KEY, shard_count bigint NOT NULL
);

-- `sequence` lacks the writes that are in `greenroom_writes`.
CREATE TABLE IF NOT EXISTS greenroom_shards (
    entity_type bytea, shard bigint, epoch bigint NOT NULL, token bigint NOT NULL,
    sequence bigint NOT NULL, writer bigint, PRIMARY KEY (entity_type, shard)
);

CREATE TABLE IF NOT EXISTS greenroom_records (
    entity_type bytea, shard bigint, key bytea, value bytea NOT NULL,
    PRIMARY KEY (entity_type, shard, key)
);

-- One row for each process that has claimed shards. `merged` counts its rows that have left
-- `greenroom_writes`, and `first_number` lets a scan start after them.
CREATE TABLE IF NOT EXISTS greenroom_writers (
    writer bigint PRIMARY KEY, merged bigint NOT NULL, first_number bigint NOT NULL
);

-- One row for each recent transaction, with one element in each array for each of its shards. The
-- rows are short-lived, so they are not worth compressing. With the highest `toast_tuple_target`,
-- 8160, PostgreSQL 15 refuses some rows of just that size as too big.
CREATE TABLE IF NOT EXISTS greenroom_writes (
    writer bigint, number bigint, entity_types bytea[], shards integer[], sequences bigint[],
    replaces_tails boolean[], appends bytea[], PRIMARY KEY (writer, number)
) WITH (toast_tuple_target = 8000);
ALTER TABLE greenroom_writes ALTER appends SET STORAGE EXTERNAL;

-- What `greenroom_writes` adds to the sequence number and to the tail of each shard.
CREATE OR REPLACE VIEW greenroom_unmerged AS
    SELECT writer, entity_type, shard, max(sequence) AS sequence,
        string_agg(appended, '' ORDER BY sequence) FILTER (WHERE sequence >= first_kept) AS appended
    FROM (
        SELECT writer, it.*, coalesce(max(sequence) FILTER (WHERE replaces_tail)
            OVER (PARTITION BY shard, entity_type, writer), 0) AS first_kept
        FROM greenroom_writers process, LATERAL (
            SELECT entity_types, shards, sequences, replaces_tails, appends FROM greenroom_writes
            WHERE writer = process.writer AND number >= first_number OFFSET 0
        ) writes, unnest(entity_types, shards, sequences, replaces_tails, appends)
            AS it(entity_type, shard, sequence, replaces_tail, appended)
    ) entries
    GROUP BY shard, entity_type, writer;

-- Waits for the running writes of `writers`, and merges their rows of `greenroom_writes` into the
-- other tables. Each write needs such a row, so they must read their shards again to continue.
-- Returns the numbers of the rows of `own_writer`.
CREATE OR REPLACE FUNCTION greenroom_fence_v1(writers bigint[], own_writer bigint DEFAULT NULL)
RETURNS bigint[] LANGUAGE plpgsql SET work_mem = '16MB' AS $$
DECLARE
    process record;
    numbers bigint[];
    own_numbers bigint[];
BEGIN
    FOR process IN SELECT DISTINCT id FROM unnest(writers) id WHERE id IS NOT NULL ORDER BY id LOOP
        PERFORM pg_advisory_xact_lock(process.id);
    END LOOP;
    FOR process IN SELECT * FROM greenroom_writers WHERE writer = ANY (writers) LOOP
        WITH unmerged AS (
            SELECT * FROM greenroom_unmerged WHERE writer = process.writer
        ), heads AS (
            -- The rows exist. Unlike a join, this always takes one index lookup for each.
            INSERT INTO greenroom_shards SELECT entity_type, shard, 0, 0, sequence FROM unmerged
            ON CONFLICT (entity_type, shard) DO UPDATE SET sequence = excluded.sequence
        )
        INSERT INTO greenroom_records AS it
            SELECT entity_type, shard, '', appended FROM unmerged WHERE appended <> ''
            ON CONFLICT (entity_type, shard, key) DO UPDATE SET value = it.value || excluded.value;
        WITH deleted AS (
            DELETE FROM greenroom_writes
            WHERE writer = process.writer AND number >= process.first_number RETURNING number
        ) SELECT coalesce(array_agg(number), '{}') INTO numbers FROM deleted;
        UPDATE greenroom_writers SET merged = merged + cardinality(numbers)
            WHERE writer = process.writer;
        IF process.writer = own_writer THEN
            own_numbers := numbers;
        END IF;
    END LOOP;
    RETURN coalesce(own_numbers, '{}');
END $$;

-- Fences `own_writer` and the writers that lose a shard, records each owner unless the stored epoch
-- is higher, and adds the row `own_number` for the next write. Without a type, it claims nothing.
-- Epochs are compared as unsigned numbers.
CREATE OR REPLACE FUNCTION greenroom_claim_v3(
    own_writer bigint, own_number bigint, predecessors bigint[], acknowledged bigint,
    type_name bytea, own_count bigint, claimed integer[], epochs bigint[], tokens bigint[],
    OUT stored_count bigint, OUT was_fenced boolean, OUT write_count bigint
) LANGUAGE plpgsql AS $$
BEGIN
    IF type_name IS NOT NULL THEN
        INSERT INTO greenroom_entity_types VALUES (type_name, own_count) ON CONFLICT DO NOTHING;
        -- With this lock, no other claim changes the writers of the type.
        SELECT shard_count INTO stored_count FROM greenroom_entity_types
            WHERE entity_type = type_name FOR UPDATE;
    END IF;
    was_fenced := NOT predecessors <@ greenroom_fence_v1(own_writer || ARRAY(
        SELECT writer FROM unnest(claimed, epochs) AS claim(shard, epoch), LATERAL (
            SELECT * FROM greenroom_shards
            WHERE entity_type = type_name AND shard = claim.shard OFFSET 0
        ) it
        WHERE stored_count = own_count
            AND (it.epoch < 0, it.epoch) <= (claim.epoch < 0, claim.epoch)
    ), own_writer);
    INSERT INTO greenroom_writers VALUES (own_writer, 0, own_number)
        ON CONFLICT (writer) DO UPDATE SET first_number = own_number
        RETURNING merged + 1 INTO write_count;
    IF write_count <= acknowledged THEN
        RAISE 'acknowledged writes are missing' USING ERRCODE = 'GR001', DETAIL = write_count - 1;
    END IF;
    INSERT INTO greenroom_writes VALUES (own_writer, own_number);
    INSERT INTO greenroom_shards AS it
        SELECT type_name, shard, epoch, token, 0, own_writer
        FROM unnest(claimed, epochs, tokens) AS claim(shard, epoch, token)
        WHERE stored_count = own_count
        ON CONFLICT (entity_type, shard) DO UPDATE
            SET epoch = excluded.epoch, token = excluded.token, writer = own_writer
            WHERE (it.epoch < 0, it.epoch) <= (excluded.epoch < 0, excluded.epoch);
END $$;

-- Applies the writes of one call. Returns false, without any effect, unless the writer still has
-- the rows `predecessors`, and null if the caller must first correct the settings.
--
-- The settings in the header make plans independent of statistics, which are missing or stale while
-- a table grows. `LATERAL` and `OFFSET 0` force one index lookup per range. `tableoid` is needed if
-- the table has been partitioned. `predecessors` is sorted, and gives the start of an index scan.
-- With `= ANY` alone, the plan for a table that is empty at first reads all rows of the writer.
CREATE OR REPLACE FUNCTION greenroom_write_v3(
    schema_name text, own_writer bigint, own_number bigint, predecessors bigint[],
    write_types bytea[], write_shards integer[], write_sequences bigint[],
    write_replaces_tails boolean[], write_appends bytea[],
    range_types bytea[], range_shards integer[], lows bytea[], highs bytea[],
    put_types bytea[], put_shards integer[], put_keys bytea[], put_values bytea[],
    new_types bytea[], new_shards integer[], new_keys bytea[], new_values bytea[]
) RETURNS boolean LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    -- An assignment is cheaper than `PERFORM`.
    ignored text;
BEGIN
    -- The fence must be read after the lock is granted, and the commit must be durable or warn.
    IF current_setting('transaction_isolation') <> 'read committed'
        OR current_setting('synchronous_commit') = 'off'
        OR current_setting('client_min_messages') = 'error'
    THEN
        RETURN NULL;
    END IF;
    IF current_setting('lock_timeout') = '0' THEN
        ignored := set_config('lock_timeout', '10s', true);
    END IF;
    IF schema_name IS NOT NULL THEN
        ignored := set_config('search_path', schema_name, true);
    END IF;
    ignored := pg_advisory_xact_lock_shared(own_writer);
    INSERT INTO greenroom_writes
        SELECT own_writer, own_number, write_types, write_shards, write_sequences,
            write_replaces_tails, write_appends
        FROM greenroom_writes WHERE writer = own_writer AND number >= predecessors[1]
            AND number = ANY (predecessors)
        OFFSET cardinality(predecessors) - 1;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    -- Only another program can have locked a record, and all claims and merges wait for this write.
    IF lows IS NOT NULL OR put_keys IS NOT NULL THEN
        ignored := set_config('lock_timeout', '200ms', true);
    END IF;
    IF lows IS NOT NULL THEN
        DELETE FROM greenroom_records it
        USING unnest(range_types, range_shards, lows, highs) AS span(entity_type, shard, low, high),
        LATERAL (
            SELECT tableoid, ctid FROM greenroom_records
            WHERE entity_type = span.entity_type AND shard = span.shard
                AND key >= low AND key < high OFFSET 0
        ) inside
        WHERE it.ctid = inside.ctid AND it.tableoid = inside.tableoid;
    END IF;
    IF put_keys IS NOT NULL THEN
        INSERT INTO greenroom_records
            SELECT unnest(put_types), unnest(put_shards), unnest(put_keys), unnest(put_values)
            ON CONFLICT (entity_type, shard, key) DO UPDATE SET value = excluded.value;
    END IF;
    IF new_keys IS NOT NULL THEN
        INSERT INTO greenroom_records
            SELECT unnest(new_types), unnest(new_shards), unnest(new_keys), unnest(new_values);
    END IF;
    RETURN true;
END $$;

-- Answers the scans of one call from one snapshot. The arrays of the result have one element for
-- each scan, except for the keys and values. A record is added if those before it have fewer than
-- `max_size` bytes, so the first one always is.
CREATE OR REPLACE FUNCTION greenroom_read_v3(
    schema_name text, own_writer bigint, predecessors bigint[], acknowledged bigint,
    is_placed boolean, max_size bigint, type_name bytea, tail_shards integer[],
    scan_shards integer[], lows bytea[], highs bytea[], limits bigint[], skips bytea[],
    OUT write_count bigint, OUT is_standby boolean, OUT found_store text, OUT unfenced bigint[],
    OUT page_sequences bigint[], OUT page_appends bytea[], OUT page_lengths bigint[],
    OUT page_has_more boolean[], OUT found_keys bytea[], OUT found_values bytea[]
) LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    ignored text;
    unmerged_shards integer[];
    unmerged_sequences bigint[];
    unmerged_appends bytea[];
    scan_count integer := cardinality(scan_shards);
    first_unread integer := 1;
    stored record;
    size bigint := 0;
BEGIN
    IF current_setting('lock_timeout') = '0' THEN
        ignored := set_config('lock_timeout', '10s', true);
    END IF;
    IF schema_name IS NOT NULL THEN
        ignored := set_config('search_path', schema_name, true);
    END IF;
    SELECT acknowledged INTO write_count FROM greenroom_writes
        WHERE writer = own_writer AND number >= predecessors[1] AND number = ANY (predecessors)
        HAVING count(*) = cardinality(predecessors);
    IF NOT FOUND THEN
        write_count := coalesce((
            SELECT merged + (
                SELECT count(*) FROM greenroom_writes
                WHERE writer = own_writer AND number >= first_number
            ) FROM greenroom_writers WHERE writer = own_writer
        ), 0);
    END IF;
    -- A standby may have been promoted since the snapshot was taken.
    is_standby := pg_is_in_recovery() OR (
        current_setting('transaction_read_only') = 'on'
        AND current_setting('default_transaction_read_only') = 'off'
    );
    IF is_placed THEN
        SELECT store_id, ARRAY[first_shard, unfenced_end] INTO found_store, unfenced
            FROM greenroom_database;
    END IF;
    IF cardinality(tail_shards) > 0 THEN
        SELECT array_agg(shard), array_agg(sequence), array_agg(appended)
            INTO unmerged_shards, unmerged_sequences, unmerged_appends
            FROM (
                SELECT DISTINCT writer AS id FROM greenroom_shards
                WHERE entity_type = type_name AND shard = ANY (tail_shards)
            ) process, LATERAL (
                SELECT * FROM greenroom_unmerged
                WHERE writer = process.id AND entity_type = type_name OFFSET 0
            ) unmerged;
    END IF;
    -- Otherwise, the caller knows the sequence numbers itself, and no page has a tail.
    IF cardinality(tail_shards) > 0 OR is_standby OR write_count < acknowledged THEN
        SELECT array_agg(coalesce(unmerged_sequences[place], (
                SELECT sequence FROM greenroom_shards
                WHERE entity_type = type_name AND shard = it.shard
            ), 0) ORDER BY number),
            array_agg(coalesce(unmerged_appends[place], '') ORDER BY number)
            INTO page_sequences, page_appends
            FROM unnest(scan_shards) WITH ORDINALITY AS it(shard, number),
                array_position(unmerged_shards, it.shard) AS place;
    ELSE
        page_sequences := array_fill(0::bigint, ARRAY[scan_count]);
        page_appends := array_fill(''::bytea, ARRAY[scan_count]);
    END IF;
    page_lengths := array_fill(0::bigint, ARRAY[scan_count]);
    page_has_more := array_fill(false, ARRAY[scan_count]);
    -- One query serves all scans, because starting one costs more than its index lookup. Its rows
    -- come in the order of the scans, since the lateral `LIMIT` allows only a nested loop.
    <<queries>>
    LOOP
        FOR stored IN
            SELECT scan, key, value FROM generate_series(first_unread, scan_count) scan, LATERAL (
                SELECT key, value FROM greenroom_records
                WHERE entity_type = type_name AND shard = scan_shards[scan]
                    AND key >= lows[scan] AND key < highs[scan]
                ORDER BY key LIMIT limits[scan] + 1
            ) page
        LOOP
            IF size >= max_size THEN
                page_has_more[stored.scan:scan_count] :=
                    array_fill(true, ARRAY[scan_count - stored.scan + 1]);
                EXIT;
            END IF;
            IF page_lengths[stored.scan] = limits[stored.scan] THEN
                page_has_more[stored.scan] := true;
                CONTINUE;
            END IF;
            found_keys := array_append(found_keys, stored.key);
            found_values := array_append(found_values, stored.value);
            page_lengths[stored.scan] := page_lengths[stored.scan] + 1;
            size := size + length(stored.key) + length(stored.value);
            IF stored.key = skips[stored.scan] AND stored.value > stored.key THEN
                first_unread := stored.scan;
                lows[first_unread] := stored.value;
                CONTINUE queries;
            END IF;
        END LOOP;
        EXIT;
    END LOOP;
END $$;
