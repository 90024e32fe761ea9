-- The inbox of Greenroom. It is created in the first schema of the search path.

CREATE TABLE IF NOT EXISTS greenroom_inbox (
    transaction_id bigint NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    number bigint GENERATED ALWAYS AS IDENTITY,
    inserted_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    message bytea NOT NULL,
    PRIMARY KEY (transaction_id, number)
);

-- The function runs as its owner, so that a sender needs no privilege on any table. For the same
-- reason it names the schema of its table, and looks up nothing where a sender can create objects.
DO $create$ BEGIN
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
END $create$;

REVOKE ALL ON FUNCTION greenroom_send(bytea) FROM PUBLIC;
