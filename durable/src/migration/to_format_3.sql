-- The step from format 2 to 3, after which no write of an earlier release succeeds.

-- Those of entities and of members call these functions. Renaming keeps their grants.
ALTER FUNCTION greenroom_read_v2 RENAME TO greenroom_read_v3;
ALTER FUNCTION greenroom_write_v1 RENAME TO greenroom_write_v3;
ALTER FUNCTION greenroom_claim_v1 RENAME TO greenroom_claim_v3;

DO $$
DECLARE
    fenced record;
BEGIN
    -- A schema of format 1 lacks this function, and a store without a cluster also the tables.
    IF to_regproc('greenroom_round_v1') IS NOT NULL THEN
        ALTER FUNCTION greenroom_round_v1 RENAME TO greenroom_round_v3;

        ALTER TABLE greenroom_members DROP CONSTRAINT greenroom_members_pkey,
            ADD PRIMARY KEY (process, version);
        ALTER TABLE greenroom_cluster ADD processes bigint[] NOT NULL DEFAULT '{}',
            ADD elections text[] NOT NULL DEFAULT '{}';
        UPDATE greenroom_cluster SET processes = ARRAY(SELECT process FROM greenroom_members),
            elections = ARRAY(SELECT log FROM greenroom_leaders);

        -- After a move of shard 0, the column has another name, and no round can run here.
        IF EXISTS (
            SELECT FROM pg_attribute
            WHERE attrelid = to_regclass('greenroom_leaders') AND attname = 'version'
        ) THEN
            ALTER TABLE greenroom_leaders DROP CONSTRAINT greenroom_leaders_pkey,
                ADD PRIMARY KEY (log, version);
        END IF;
    END IF;

    -- Those of journals, logs and replicators begin with an `INSERT` whose `ON CONFLICT` lists the
    -- columns of the primary key. With another column, that matches no constraint.
    FOR fenced IN
        SELECT * FROM (VALUES
            ('greenroom_owners', 'name'), ('greenroom_replicators', 'name'),
            ('greenroom_logs', 'log'), ('greenroom_log_snapshots', 'log')
        ) AS tables (name, key)
        WHERE to_regclass(name) IS NOT NULL AND NOT EXISTS (
            SELECT FROM pg_attribute WHERE attrelid = to_regclass(name) AND attname = 'format'
        )
    LOOP
        EXECUTE format(
            'ALTER TABLE %1$I ADD format smallint NOT NULL DEFAULT 3,
                DROP CONSTRAINT %2$I, ADD CONSTRAINT %2$I PRIMARY KEY (%3$I, format)',
            fenced.name, fenced.name || '_pkey', fenced.key
        );
    END LOOP;
END $$;
