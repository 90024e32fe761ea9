//! What a [`Clerk`](super::clerk::Clerk) asks its database.

/// Keys are bytes, since a text can't be any.
pub(super) const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_holders (
        kind bytea, shard bigint, epoch bigint NOT NULL, PRIMARY KEY (kind, shard)
    );
    CREATE TABLE IF NOT EXISTS greenroom_events (
        kind bytea, entity bytea, events bigint, record bytea NOT NULL,
        PRIMARY KEY (kind, entity, events)
    );
    CREATE TABLE IF NOT EXISTS greenroom_letters (
        kind bytea, id bytea, letter bytea NOT NULL,
        PRIMARY KEY (kind, id)
    )";

/// Lets a holder begin, unless there is a later one.
pub(super) const CLAIM_SHARD: &str = "
    INSERT INTO greenroom_holders AS it VALUES ($1, $2, $3)
        ON CONFLICT (kind, shard) DO UPDATE SET epoch = excluded.epoch
        WHERE it.epoch <= excluded.epoch";

pub(super) const LOAD_EVENTS: &str =
    "SELECT record FROM greenroom_events WHERE kind = $1 AND entity = $2 ORDER BY events";

pub(super) const SELECT_PENDING_MESSAGES: &str = "
    SELECT letter FROM greenroom_letters WHERE kind = $1 AND id > $2 ORDER BY id LIMIT $3";

/// Precedes [`APPEND_EVENTS`], so that its snapshot includes the appends of another process with the same
/// epoch. All processes have the same one for local entities.
pub(super) const LOCK_SHARDS: &str = "
    SELECT FROM greenroom_holders WHERE kind = $1 AND shard = ANY ($2) ORDER BY shard FOR UPDATE";

/// Adds entries whose shards are held by who wants it, and which come next: `after` so many events
/// there are `events`. One that is `whole` takes the place of all before it. A letter that it
/// `takes` has to be there, and is gone then; those that it writes are added. A later holder of a
/// shard waits until it is done.
///
/// `IS TRUE` has it look things up in a hash: joined, a thousand entries would be compared with a
/// thousand.
pub(super) const APPEND_EVENTS: &str = "
    WITH wanted AS (
        SELECT * FROM unnest(
            $2::bytea[], $3::bigint[], $4::bigint[], $5::bigint[], $6::bigint[], $7::boolean[],
            $8::bytea[], $9::bytea[]
        ) WITH ORDINALITY AS it(entity, shard, epoch, after, events, whole, takes, entry, place)
    ), held AS (
        SELECT shard, epoch FROM greenroom_holders
            WHERE kind = $1 AND shard = ANY ($3) ORDER BY shard FOR SHARE
    ), able AS (
        SELECT * FROM wanted WHERE takes IS NULL
            OR EXISTS (SELECT FROM greenroom_letters it WHERE it.kind = $1 AND it.id = takes)
    ), next AS (
        SELECT * FROM able WHERE ((shard, epoch) IN (SELECT * FROM held)) IS TRUE AND after = (
            SELECT coalesce(max(it.events), 0) FROM greenroom_events it
                WHERE it.kind = $1 AND it.entity = able.entity
        )
    ), added AS (
        INSERT INTO greenroom_events SELECT $1, entity, events, entry FROM next
    ), replaced AS (
        DELETE FROM greenroom_events it USING next
            WHERE whole AND it.kind = $1 AND it.entity = next.entity AND it.events <= next.after
    ), taken AS (
        DELETE FROM greenroom_letters it USING next WHERE it.kind = $1 AND it.id = next.takes
    ), written AS (
        INSERT INTO greenroom_letters SELECT it.kind, it.id, it.letter
            FROM unnest($10::bytea[], $11::bytea[], $12::bytea[], $13::bytea[])
                AS it(entity, kind, id, letter)
            WHERE (it.entity IN (SELECT entity FROM next)) IS TRUE
    )
    SELECT (shard, epoch) IN (SELECT * FROM held), place IN (SELECT place FROM able),
        place IN (SELECT place FROM next) FROM wanted ORDER BY place";

/// Finds the column that held positional values, before records named their format.
pub(super) const DETECT_OLD_FORMAT: &str = "
    SELECT 1 FROM pg_attribute
    WHERE attrelid = to_regclass('greenroom_events') AND attname = 'entry'";
