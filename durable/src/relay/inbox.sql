-- The inbox of Greenroom. It is created in the first schema of the search path. This is one
-- statement, so that no other role can use anything between its creation and the revocation.

DO $create$
DECLARE
    schema_id oid := quote_ident(current_schema())::regnamespace;
    existing oid[];
    statement text;
BEGIN
    -- A node takes the same lock to create objects.
    PERFORM pg_advisory_xact_lock(hashtext('greenroom'));
    existing := ARRAY(
        SELECT oid FROM pg_class WHERE relnamespace = schema_id
        UNION ALL SELECT oid FROM pg_proc WHERE pronamespace = schema_id
    );

    CREATE TABLE IF NOT EXISTS greenroom_inbox (
        transaction_id bigint NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
        number bigint GENERATED ALWAYS AS IDENTITY,
        inserted_at timestamptz NOT NULL DEFAULT clock_timestamp(),
        message bytea NOT NULL,
        PRIMARY KEY (transaction_id, number)
    );

    -- The cluster that takes the rows. The first one that starts the inbox inserts itself.
    CREATE TABLE IF NOT EXISTS greenroom_inbox_owner (
        cluster_name text NOT NULL, data_id text NOT NULL,
        is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row)
    );

    -- The rows that each cluster has taken, so that it can take them again after a restore. Each
    -- row here is one batch of them, in the order of the arrays.
    CREATE TABLE IF NOT EXISTS greenroom_inbox_taken (
        cluster_name text NOT NULL,
        sequence bigint NOT NULL,
        token bigint NOT NULL,
        taken_at timestamptz NOT NULL,
        size bigint NOT NULL,
        transaction_ids bigint[] NOT NULL,
        numbers bigint[] NOT NULL,
        insert_times timestamptz[] NOT NULL,
        messages bytea[] NOT NULL,
        PRIMARY KEY (cluster_name, sequence)
    );

    -- The last of those batches that has expired, and an operator's consent to go on after a gap.
    CREATE TABLE IF NOT EXISTS greenroom_inbox_log (
        cluster_name text PRIMARY KEY,
        begun_at timestamptz NOT NULL DEFAULT clock_timestamp(),
        expired_sequence bigint NOT NULL DEFAULT 0,
        expired_token bigint NOT NULL DEFAULT 0,
        expired_until timestamptz NOT NULL DEFAULT 'epoch',
        accepts_gap boolean NOT NULL DEFAULT false
    );

    -- The rows that a restored cluster has lost, until it has taken them again.
    CREATE TABLE IF NOT EXISTS greenroom_inbox_returned (
        place bigint PRIMARY KEY,
        transaction_id bigint NOT NULL,
        number bigint NOT NULL,
        inserted_at timestamptz NOT NULL,
        message bytea NOT NULL,
        UNIQUE (transaction_id, number, inserted_at)
    );

    -- The function runs as its owner, so that a sender needs no privilege on any table. For the
    -- same reason it names the schema of its table, and looks up nothing where a sender can create
    -- objects.
    EXECUTE format($function$
        CREATE OR REPLACE FUNCTION greenroom_send(message bytea) RETURNS void
        LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $body$
        BEGIN
            IF octet_length(message) > 437500 THEN
                RAISE program_limit_exceeded USING
                    MESSAGE = 'a message for the inbox has ' || octet_length(message)
                        || ' bytes, but the limit is 437500',
                    HINT = 'Store large data in a table, and send its key.';
            END IF;

            INSERT INTO %I.greenroom_inbox (message) VALUES (message);
        END $body$
    $function$, current_schema());

    -- Drops the default privileges of the new objects. Those that existed keep their grants.
    FOR statement IN
        SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', name,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM (
            SELECT oid, 'TABLE ' || oid::regclass::text, relowner, relacl FROM pg_class
            WHERE relnamespace = schema_id AND relname IN (
                'greenroom_inbox', 'greenroom_inbox_number_seq', 'greenroom_inbox_owner',
                'greenroom_inbox_taken', 'greenroom_inbox_log', 'greenroom_inbox_returned'
            )
            UNION ALL
            SELECT oid, 'FUNCTION ' || oid::regprocedure::text, proowner,
                coalesce(proacl, acldefault('f', proowner))
            FROM pg_proc WHERE pronamespace = schema_id AND proname = 'greenroom_send'
        ) AS objects (id, name, owner, acl), aclexplode(acl)
        WHERE id <> ALL (existing) AND grantee <> owner
    LOOP
        EXECUTE statement;
    END LOOP;
END $create$;
