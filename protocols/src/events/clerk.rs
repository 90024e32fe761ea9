//! [`Clerk`]: writes events into a database, what has come together in one transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::{repeat, zip};
use std::mem;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::codec::CodecError;
use greenroom::prelude::*;
use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};
use serde::Serialize;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::letter::{Letter, LetterId};
use super::sql::{APPEND, HOLD, LETTERS, LOAD, LOCK_SHARDS, OLD_FORMAT, TABLES};
use super::store::{Entry, EventError, PAGE, Story};
use crate::journal::{JournalError, StorageError};
use crate::postgres::{Pool, Postgres, PostgresError, Transaction, retry};

/// For another one that appends something in the same shard.
const PATIENCE: &str = "10s";

/// Shorter than the timeout of an ask, so that callers get the cause of an outage.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Writes events into a database, and reads them: what comes together is one round trip, and one
/// transaction.
pub(super) struct Clerk {
    kind: String,
    pool: Pool,
    /// The epochs of shards that the database has confirmed.
    held: BTreeMap<u32, u64>,
    loads: Vec<Load>,
    appends: BTreeMap<String, Append>,
    will_settle: bool,
}

type Answer<T> = Result<T, EventError>;

struct Load {
    entity: String,
    holder: Epoch<u32>,
    reply: Reply<Answer<Story>>,
}

struct Append {
    holder: Epoch<u32>,
    entry: Entry,
    takes: Option<LetterId>,
    letters: Vec<(String, Letter)>,
    reply: Reply<Answer<()>>,
}

#[actor(pub(super))]
impl Clerk {
    #[message]
    async fn load(
        &mut self,
        entity: String,
        holder: Epoch<u32>,
        reply: Reply<Answer<Story>>,
        ctx: &mut Context<Self>,
    ) {
        self.loads.push(Load {
            entity,
            holder,
            reply,
        });
        self.settle_soon(ctx).await;
    }

    #[message]
    async fn append(
        &mut self,
        entity: String,
        entry: Fenced<Entry, u32>,
        reply: Reply<Answer<()>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        if self.appends.contains_key(&entity) {
            self.settle().await;
        }
        // The guard is the database.
        let holder = *entry.epoch();
        let mut entry = FenceGuard::new(*holder.scope(), 0).admit(entry)?;
        let mail = mem::take(&mut entry.mail);
        let append = Append {
            holder,
            takes: mail.takes.clone(),
            letters: mail.letters(&self.kind, &entity, entry.after).collect(),
            entry,
            reply,
        };
        self.appends.insert(entity, append);
        self.settle_soon(ctx).await;
        Ok(())
    }

    /// Letters that were not taken, from the first one after this.
    #[message]
    async fn letters(&mut self, after: Option<LetterId>) -> Answer<Vec<Letter>> {
        let after = after.map_or(Vec::new(), |it| it.0.into_bytes());
        let kind = self.kind.clone().into_bytes();
        let client = self.pool.get().await.map_err(|error| broken(&error))?;
        let rows = client
            .query_typed(
                LETTERS,
                &[
                    (&kind, Type::BYTEA),
                    (&after, Type::BYTEA),
                    (&(PAGE as i64), Type::INT8),
                ],
            )
            .await;
        let rows = rows.map_err(|error| broken(&error))?;
        let letter = |row: &Row| postcard::from_bytes(row.get(0)).map_err(|error| broken(&error));
        rows.iter().map(letter).collect()
    }

    /// Does all that has come by now.
    #[message]
    async fn settle(&mut self) {
        self.will_settle = false;
        let appends = mem::take(&mut self.appends);
        if !appends.is_empty() {
            let kept = self.keep(&appends).await;
            self.answer(appends.into_values().map(|it| it.reply), kept);
        }
        let loads = mem::take(&mut self.loads);
        if !loads.is_empty() {
            let found = self.find(&loads).await;
            self.answer(loads.into_iter().map(|it| it.reply), found);
        }
    }
}

impl Clerk {
    pub(super) async fn open(kind: &str, postgres: &Postgres) -> Result<Self, PostgresError> {
        let mut pool = Pool::open(postgres, 1, PATIENCE).await?;
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        if !pool
            .get()
            .await?
            .query_typed(OLD_FORMAT, &[])
            .await?
            .is_empty()
        {
            let message = "table greenroom_events has an older format; no row was changed: export \
                           the events with the release that wrote them, or use another schema";
            return Err(PostgresError::Config(message.to_owned()));
        }
        pool.create_table("greenroom_letters", TABLES).await?;
        Ok(Self {
            kind: kind.to_owned(),
            pool,
            held: BTreeMap::new(),
            loads: Vec::new(),
            appends: BTreeMap::new(),
            will_settle: false,
        })
    }

    /// Behind what others have told by now, so that it is done together.
    async fn settle_soon(&mut self, ctx: &mut Context<Self>) {
        self.will_settle = self.will_settle || ctx.myself().try_tell(ClerkMsg::Settle).is_ok();
        if !self.will_settle {
            self.settle().await;
        }
    }

    fn answer<T>(
        &mut self,
        replies: impl Iterator<Item = Reply<Answer<T>>>,
        answers: Result<Vec<Answer<T>>, PostgresError>,
    ) {
        match answers {
            Ok(answers) => replies
                .zip(answers)
                .for_each(|(reply, answer)| reply.send(answer)),
            Err(error) => {
                // The transaction that raised them may not have committed.
                self.held.clear();
                let error = EventError::from(JournalError::Storage(error.into()));
                replies.for_each(|reply| reply.send(Err(error.clone())));
            }
        }
    }

    async fn begin(&self) -> Result<Transaction, PostgresError> {
        retry(RECONNECT_TIMEOUT, || self.pool.begin()).await
    }

    async fn keep(
        &mut self,
        appends: &BTreeMap<String, Append>,
    ) -> Result<Vec<Answer<()>>, PostgresError> {
        let kind = self.kind.clone().into_bytes();
        let transaction = self.begin().await?;
        let of = |number: fn(&Append) -> u64| -> Vec<i64> {
            let numbers = appends.values().map(number);
            numbers.map(u64::cast_signed).collect()
        };
        let entities: Vec<_> = appends.keys().map(String::as_bytes).collect();
        let whole = appends.values().map(|it| it.entry.state.is_some());
        let takes = appends
            .values()
            .map(|it| it.takes.as_ref().map(|it| it.0.as_bytes()));
        let entries = appends.values().map(|it| pack(&it.entry));
        let letters = || {
            appends
                .iter()
                .flat_map(|(entity, it)| zip(repeat(entity), &it.letters))
        };
        let senders: Vec<_> = letters().map(|(entity, _)| entity.as_bytes()).collect();
        let kinds: Vec<_> = letters().map(|(_, (kind, _))| kind.as_bytes()).collect();
        let ids: Vec<_> = letters().map(|(_, (_, it))| it.id.0.as_bytes()).collect();
        let contents: Vec<_> = letters().map(|(_, (_, it))| pack(it)).collect();
        let shards = of(|it| (*it.holder.scope()).into());
        transaction
            .execute_typed(
                LOCK_SHARDS,
                &[(&kind, Type::BYTEA), (&shards, Type::INT8_ARRAY)],
            )
            .await?;
        let rows = transaction
            .query_typed(
                APPEND,
                &[
                    (&kind, Type::BYTEA),
                    (&entities, Type::BYTEA_ARRAY),
                    (&shards, Type::INT8_ARRAY),
                    (&of(|it| it.holder.number()), Type::INT8_ARRAY),
                    (&of(|it| it.entry.after), Type::INT8_ARRAY),
                    (
                        &of(|it| it.entry.after + it.entry.events.len() as u64),
                        Type::INT8_ARRAY,
                    ),
                    (&whole.collect::<Vec<_>>(), Type::BOOL_ARRAY),
                    (&takes.collect::<Vec<_>>(), Type::BYTEA_ARRAY),
                    (&entries.collect::<Vec<_>>(), Type::BYTEA_ARRAY),
                    (&senders, Type::BYTEA_ARRAY),
                    (&kinds, Type::BYTEA_ARRAY),
                    (&ids, Type::BYTEA_ARRAY),
                    (&contents, Type::BYTEA_ARRAY),
                ],
            )
            .await?;
        transaction.end("COMMIT").await?;
        let kept = |row: &Row| match (row.get(0), row.get(1), row.get(2)) {
            (_, _, true) => Ok(()),
            (false, _, false) => Err(EventError::Moved),
            (true, false, false) => Err(EventError::Taken),
            (true, true, false) => Err(EventError::Conflict),
        };
        Ok(rows.iter().map(kept).collect())
    }

    async fn find(&mut self, loads: &[Load]) -> Result<Vec<Answer<Story>>, PostgresError> {
        let kind = self.kind.clone().into_bytes();
        let transaction = self.begin().await?;
        // Fences earlier holders. Sorted, because appends lock shards in this order.
        let holders = loads
            .iter()
            .map(|load| (*load.holder.scope(), load.holder.number()));
        for (shard, epoch) in holders.collect::<BTreeSet<_>>() {
            if self.held.get(&shard) == Some(&epoch) {
                continue;
            }
            let raised = transaction
                .execute_typed(
                    HOLD,
                    &[
                        (&kind, Type::BYTEA),
                        (&i64::from(shard), Type::INT8),
                        (&epoch.cast_signed(), Type::INT8),
                    ],
                )
                .await?;
            if raised > 0 {
                self.held.insert(shard, epoch);
            }
        }
        let held = &self.held;
        let found = loads.iter().map(async |it| {
            if held.get(it.holder.scope()) != Some(&it.holder.number()) {
                return Ok(Err(EventError::Moved));
            }
            let rows = transaction
                .query_typed(
                    LOAD,
                    &[(&kind, Type::BYTEA), (&it.entity.as_bytes(), Type::BYTEA)],
                )
                .await;
            rows.map(|rows| story(&rows))
        });
        // One round trip for all.
        let found = try_join_all(found).await?;
        transaction.end("COMMIT").await?;
        Ok(found)
    }
}

fn pack(content: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(content).expect("it has a form")
}

fn broken(error: &(dyn std::error::Error + 'static)) -> EventError {
    JournalError::Storage(StorageError::of(error)).into()
}

/// What is left of all entries of an entity.
fn story(rows: &[Row]) -> Answer<Story> {
    let mut story = Story::default();
    for row in rows {
        let entry = postcard::from_bytes::<Entry>(row.get(0));
        let entry = entry.map_err(|error| {
            CodecError::new(format!(
                "the row of event {} is damaged: {error}",
                story.len()
            ))
        })?;
        if story.is_empty() && entry.state.is_some() {
            // Those before it are not there any more.
            story.before = entry.after;
        }
        let missing = EventError::Missing(story.len());
        story.append(entry).map_err(|_| missing)?;
    }
    Ok(story)
}
