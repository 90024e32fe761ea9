-- The views for people. They decode the formats of `records/`, `task_records.rs` and
-- `saga/hosted/stored.rs`.
-- Each `OFFSET 0` keeps a query's conditions from being evaluated on other kinds of records.

-- A name is escaped if `text` cannot hold it: it has a zero byte, or a character that the encoding of
-- the database lacks.
CREATE OR REPLACE FUNCTION greenroom_text(bytes bytea) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF position(decode('00', 'hex') IN bytes) > 0 THEN
        RETURN encode(bytes, 'escape');
    ELSIF getdatabaseencoding() = 'UTF8' THEN
        -- It saves the subtransaction below.
        RETURN convert_from(bytes, 'UTF8');
    END IF;

    BEGIN
        RETURN convert_from(bytes, 'UTF8');
    EXCEPTION WHEN untranslatable_character THEN
        RETURN encode(bytes, 'escape');
    END;
END $$;

CREATE OR REPLACE FUNCTION greenroom_number(bytes bytea) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT ('x' || encode(bytes, 'hex'))::bit(64)::bigint
$$;

-- Splits a postcard value. In `layout`, `n` is a number, `b` is a text or bytes, `o` is the tag of
-- an optional field, and `d` is that of a destination, whose name is missing if it is 2.
CREATE OR REPLACE FUNCTION greenroom_fields(value bytea, layout text) RETURNS bytea[]
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    fields bytea[];
    kind text;
    consumed integer := 0;
    number bigint;
    is_missing boolean := false;
BEGIN
    FOREACH kind IN ARRAY string_to_array(layout, NULL) LOOP
        IF is_missing THEN
            fields := array_append(fields, NULL);
            is_missing := false;
            CONTINUE;
        END IF;
        number := 0;
        FOR shift IN 0..63 BY 7 LOOP
            number := number | ((get_byte(value, consumed) & 127)::bigint << shift);
            consumed := consumed + 1;
            EXIT WHEN get_byte(value, consumed - 1) < 128;
        END LOOP;
        IF kind = 'b' THEN
            fields := array_append(fields, substr(value, consumed + 1, number::integer));
            consumed := consumed + number;
        ELSE
            fields := array_append(fields, int8send(number));
            is_missing := (kind, number) IN (('o', 0), ('d', 2));
        END IF;
    END LOOP;
    RETURN fields;
END $$;

CREATE OR REPLACE VIEW greenroom_events AS
    SELECT greenroom_text(entity_type) AS entity_type, shard,
        greenroom_text(substr(key, 2, length(key) - 11)) AS key,
        greenroom_number(substr(key, length(key) - 7)) AS number,
        to_timestamp(greenroom_number(substr(value, length(value) - 7)) / 1000.0) AS time,
        substr(value, 1, length(value) - 8) AS payload
    FROM greenroom_shards it, LATERAL (
        SELECT key, value FROM greenroom_records
        WHERE entity_type = it.entity_type AND shard = it.shard AND key >= '\x04' AND key < '\x05'
            AND substr(key, position('\xff' IN key) + 1, 1) = '\x04' OFFSET 0
    ) events;

CREATE OR REPLACE VIEW greenroom_timers AS
    SELECT greenroom_text(entity_type) AS entity_type, shard, greenroom_text(fields[5]) AS key,
        greenroom_text(fields[9]) AS name,
        to_timestamp(greenroom_number(substr(key, 2, 8)) / 1000.0) AS due, fields[7] AS payload
    FROM greenroom_shards it, LATERAL (
        SELECT key, greenroom_fields(value, 'nbdbbnbob') AS fields FROM greenroom_records
        WHERE entity_type = it.entity_type AND shard = it.shard
            AND key >= '\x030000000000000001' AND key < '\x04'
            AND substr(value, 1, 1) = '\x00' OFFSET 0
    ) queue
    -- An outcome also has a due time, but no name.
    WHERE greenroom_number(fields[3]) = 0 AND fields[9] IS NOT NULL;

CREATE OR REPLACE VIEW greenroom_tasks AS
    SELECT greenroom_text(entity_type) AS entity_type, shard, greenroom_text(fields[1]) AS key,
        greenroom_text(fields[2]) AS name, greenroom_text(fields[3]) AS kind,
        nullif(greenroom_text(fields[4]), '') AS task_key,
        to_timestamp(greenroom_number(fields[5]) / 1000.0) AS started_at,
        to_timestamp(greenroom_number(fields[10]) / 1000.0) AS due,
        greenroom_number(fields[6]) AS attempts, greenroom_text(fields[8]) AS error,
        fields[16] AS payload
    FROM greenroom_shards it, LATERAL (
        SELECT greenroom_fields(value, 'bbbbnnobnnnnnnnb') AS fields FROM greenroom_records
        WHERE entity_type = it.entity_type AND shard = it.shard
            AND key >= '\x08' AND key < '\x09' OFFSET 0
    ) tasks;

CREATE OR REPLACE VIEW greenroom_parked AS
    SELECT greenroom_text(entity_type) AS entity_type, shard, greenroom_text(fields[1]) AS key,
        greenroom_text(fields[3]) AS recipient_type, greenroom_text(fields[4]) AS recipient,
        greenroom_text(fields[6]) AS timer,
        to_timestamp(greenroom_number(fields[7]) / 1000.0) AS parked_at,
        greenroom_number(fields[8]) AS attempts, greenroom_text(fields[9]) AS error, (
            SELECT (greenroom_fields(value, 'nbdbbnb'))[7] FROM greenroom_records
            WHERE entity_type = it.entity_type AND shard = it.shard
                AND key = '\x03' || substr(parked.key, 2)
        ) AS payload
    FROM greenroom_shards it, LATERAL (
        SELECT key, greenroom_fields(value, 'bdbbobnnb') AS fields FROM greenroom_records
        WHERE entity_type = it.entity_type AND shard = it.shard
            AND key >= '\x02' AND key < '\x03' OFFSET 0
    ) parked;

CREATE OR REPLACE VIEW greenroom_sagas AS
    SELECT greenroom_text(substr(entity_type, length('greenroom.sagas.') + 1)) AS name, shard,
        greenroom_text(id) AS id, coalesce((
            SELECT CASE get_byte(value, 0) WHEN 0 THEN 'completed' ELSE 'aborted' END
            FROM greenroom_records WHERE entity_type = it.entity_type AND shard = it.shard
                AND key = prefix || '\x03' || id || '\xff00'
        ), (
            SELECT 'waiting' FROM greenroom_records
            WHERE entity_type = it.entity_type AND shard = it.shard AND key = prefix || '\x02' || id
        ), 'running') AS state,
        to_timestamp(greenroom_number(fields[1]) / 1000.0) AS started_at, fields[4] AS payload
    FROM (
        SELECT * FROM greenroom_shards WHERE entity_type LIKE 'greenroom.sagas.%' OFFSET 0
    ) it, LATERAL (
        SELECT substr(key, 1, 2) AS prefix, substr(key, 4, length(key) - 9) AS id,
            greenroom_fields(value, 'nnnb') AS fields
        FROM greenroom_records
        WHERE entity_type = it.entity_type AND shard = it.shard AND key >= '\x07' AND key < '\x08'
            AND substr(key, 3, 1) = '\x03'
            AND substr(key, position('\xff' IN key)) = '\xff0100000000' OFFSET 0
    ) starts
