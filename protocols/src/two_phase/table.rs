//! [`Table`]: rows in a journal that transactions change.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec::{self, CodecError, Stored};
use greenroom::{ActorResult, Failure};
use greenroom_protocols_core::two_phase::{Decision, End};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout_at};

use super::port::Participant;
use super::rows::{Holder, Keyed, Rows};
use super::{Entry, Refusal, Saved, TransactionId, Vote};
use crate::journal::{Batch, Chronicle, Journal};

/// The rows, by their numbers.
const ROWS: u8 = 0;
/// What is prepared, by its number.
const PREPARED: u8 = 1;
/// What is known of transactions.
const ENTRIES: u8 = 2;

/// For so long a work waits for a row that another transaction has locked.
const PATIENCE: Duration = Duration::from_secs(1);

/// Something that can be done to a table.
pub trait Work: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// What the table keeps under each key.
    type Row: Serialize + DeserializeOwned + Clone + Send + Sync + 'static;

    /// The schema version of rows. Raise it for an [incompatible change](codec), and implement
    /// [`migrate_row`](Self::migrate_row). Default: 1.
    const ROW_VERSION: u32 = 1;

    /// Converts a row of another [`ROW_VERSION`](Self::ROW_VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. The table then does not open.
    fn migrate_row(row: Stored<'_>) -> Result<Self::Row, CodecError> {
        row.unsupported()
    }

    /// Does it. It may be done again with other rows, and what it does may be lost: nothing but the
    /// rows is to change.
    ///
    /// # Errors
    ///
    /// If it can't be done. Whoever wants the transaction is told why.
    fn perform(&self, rows: &mut Rows<'_, Self::Row>) -> ActorResult;
}

/// Rows by their keys, in memory and in a journal, that transactions change. Where one changes
/// something, nobody else sees or changes what it has seen or changed there before it has an end.
/// Where it only looks, it lets go at once: what it has to rely on until its end it puts back as it
/// was.
pub struct Table<W: Work> {
    journal: Journal,
    /// The claim on the journal, and the participant that it is for.
    claim: OnceLock<(Journal, String)>,
    state: Mutex<Option<State<W::Row>>>,
    /// Something was locked, and is not any more.
    released: Notify,
}

struct State<R> {
    /// Each with the number of its record.
    rows: Keyed<(u64, R)>,
    locks: Keyed<Holder>,
    prepared: BTreeMap<TransactionId, (u64, Part)>,
    entries: Chronicle<Saved, Entry>,
    /// The number of the next record of a row, or of what is prepared.
    next: u64,
}

/// What a transaction does here if it is committed.
#[derive(Serialize, Deserialize)]
struct Part {
    age: u32,
    /// The encoded rows; `None` for a removal.
    changes: Keyed<Option<Bytes>>,
    keys: Vec<String>,
}

/// What comes of the attempt to do something.
enum Attempt {
    Vote(Vote),
    Blocked,
    Done(Part),
}

fn encode_rows<W: Work>(rows: Keyed<Option<W::Row>>) -> Result<Keyed<Option<Bytes>>, CodecError> {
    let encode = |(key, row): (String, Option<W::Row>)| {
        let record = row
            .map(|row| codec::encode(W::ROW_VERSION, &row))
            .transpose();
        let record = record.map_err(|error| error.in_record(format_args!("row {key:?}")))?;
        Ok((key, record.map(Bytes::from)))
    };
    rows.into_iter().map(encode).collect()
}

fn decode_row<W: Work>(key: &str, record: &[u8]) -> Result<W::Row, CodecError> {
    codec::decode(record, W::ROW_VERSION, W::migrate_row)
        .map_err(|error| error.in_record(format_args!("row {key:?}")))
}

fn written<T: Serialize + ?Sized>(record: &T) -> Result<Vec<u8>, Failure> {
    Ok(postcard::to_allocvec(record)?)
}

impl<R: Serialize + DeserializeOwned + Clone> State<R> {
    async fn open<W: Work<Row = R>>(journal: &Journal) -> Result<Self, Failure> {
        let mut state = Self {
            rows: BTreeMap::new(),
            locks: BTreeMap::new(),
            prepared: BTreeMap::new(),
            entries: Chronicle::open(journal, ENTRIES, Saved::apply).await?,
            next: 0,
        };
        for (number, row) in journal.read_all(ROWS).await? {
            let (key, row): (String, &[u8]) = postcard::from_bytes(&row)?;
            let row = decode_row::<W>(&key, row)?;
            state.rows.insert(key, (number, row));
            state.next = number + 1;
        }
        for (number, part) in journal.read_all(PREPARED).await? {
            let (id, part): (TransactionId, Part) = postcard::from_bytes(&part)?;
            for (key, row) in &part.changes {
                row.as_ref()
                    .map(|row| decode_row::<W>(key, row))
                    .transpose()?;
            }
            state.lock(&id, &part);
            state.prepared.insert(id, (number, part));
            state.next = state.next.max(number + 1);
        }
        Ok(state)
    }

    fn lock(&mut self, id: &TransactionId, part: &Part) {
        let age = part.age;
        for key in &part.keys {
            let id = id.clone();
            self.locks.insert(key.clone(), Holder { age, id });
        }
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    fn attempt<W: Work<Row = R>>(&self, me: &Holder, works: &[W]) -> Attempt {
        let mut rows = Rows::new(&self.rows, &self.locks, me);
        let done = works.iter().try_for_each(|work| {
            // It sees only what it may change, and that is dropped.
            let done = catch_unwind(AssertUnwindSafe(|| work.perform(&mut rows)));
            done.unwrap_or_else(|_| Err(Failure::message("it has panicked")))
        });
        match (rows.blocked, done) {
            (Some(true), _) => Attempt::Blocked,
            (Some(false), _) => Attempt::Vote(Vote::No(Refusal::Conflict)),
            (None, Err(why)) => Attempt::Vote(Vote::No(Refusal::Declined(why.to_string()))),
            (None, Ok(())) if rows.changes.is_empty() => Attempt::Vote(Vote::ReadOnly),
            (None, Ok(())) => match encode_rows::<W>(rows.changes) {
                Ok(changes) => Attempt::Done(Part {
                    age: me.age,
                    changes,
                    keys: rows.keys.into_iter().collect(),
                }),
                Err(error) => Attempt::Vote(Vote::No(Refusal::Declined(error.to_string()))),
            },
        }
    }

    /// Changes the rows.
    fn apply<W: Work<Row = R>>(
        &mut self,
        changes: Keyed<Option<Bytes>>,
        batch: &mut Batch,
    ) -> ActorResult {
        for (key, change) in changes {
            let known = self.rows.get(&key).map(|(number, _)| *number);
            if let Some(row) = change {
                let number = known.unwrap_or_else(|| self.number());
                batch.put(ROWS, number, written(&(&key, &row))?);
                let row = decode_row::<W>(&key, &row)?;
                self.rows.insert(key, (number, row));
            } else if let Some(number) = known {
                batch.remove(ROWS, number..=number);
                self.rows.remove(&key);
            }
        }
        Ok(())
    }
}

impl<W: Work> Table<W> {
    /// A table in this journal, which nobody else uses.
    #[must_use]
    pub fn new(journal: Journal) -> Self {
        Self {
            journal,
            claim: OnceLock::new(),
            state: Mutex::new(None),
            released: Notify::new(),
        }
    }

    /// The rows after all that was committed here by now; none before the table
    /// [takes part](super::Party::open) in transactions.
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn rows(&self) -> BTreeMap<String, W::Row> {
        let state = self.state.lock().await;
        let rows = state.iter().flat_map(|state| &state.rows);
        rows.map(|(key, (_, row))| (key.clone(), row.clone()))
            .collect()
    }
}

/// What is asked for before it was opened.
fn closed() -> Failure {
    Failure::message("the table is not open")
}

impl<W: Work> Participant for Table<W> {
    type Work = W;

    async fn open(&self, name: &str) -> Result<Saved, Failure> {
        let owner = format!("table {name:?}");
        if self
            .claim
            .get()
            .is_none_or(|(_, current)| *current != owner)
        {
            let journal = self.journal.claim(&owner).await?;
            // A second claim has failed above.
            drop(self.claim.set((journal, owner)));
        }
        // After a failure a journal may be read, and not written any more.
        self.journal.write(Batch::default()).await?;
        let mut place = self.state.lock().await;
        let state = place.insert(State::open::<W>(&self.journal).await?);
        Ok(state.entries.state().clone())
    }

    async fn prepare(self: Arc<Self>, entry: Entry, works: Vec<W>) -> Result<Vote, Failure> {
        let until = Instant::now() + PATIENCE;
        let id = entry.id().clone();
        let age = match &entry {
            Entry::Prepared(_, terms) => terms.age,
            // It holds nothing that others wait for, so it may always wait itself.
            Entry::Finished(..) => u32::MAX,
        };
        let me = Holder { age, id };
        let (mut place, part) = loop {
            let mut released = pin!(self.released.notified());
            // Before it looks, so that nothing is released unseen in between.
            released.as_mut().enable();
            let place = self.state.lock().await;
            match place.as_ref().ok_or_else(closed)?.attempt(&me, &works) {
                Attempt::Done(part) => break (place, part),
                Attempt::Vote(Vote::ReadOnly) => {
                    drop(place);
                    // What it has seen may not be durable yet.
                    self.journal.write(Batch::default()).await?;
                    return Ok(Vote::ReadOnly);
                }
                Attempt::Vote(vote) => return Ok(vote),
                Attempt::Blocked => drop(place),
            }
            if timeout_at(until, released).await.is_err() {
                return Ok(Vote::No(Refusal::Conflict));
            }
        };
        let state = place.as_mut().ok_or_else(closed)?;
        let mut batch = Batch::default();
        state.entries.add(&entry, &mut batch);
        if matches!(entry, Entry::Finished(..)) {
            state.apply::<W>(part.changes, &mut batch)?;
        } else {
            let number = state.number();
            batch.put(PREPARED, number, written(&(&me.id, &part))?);
            state.lock(&me.id, &part);
            state.prepared.insert(me.id, (number, part));
        }
        // While nobody else can begin anything, so that all is written in the order in which it
        // was done.
        let writing = self.journal.begin(batch).await?;
        drop(place);
        writing.await?;
        Ok(Vote::Yes)
    }

    async fn finish(self: Arc<Self>, entry: Entry, _is_forced: bool) -> Result<(), Failure> {
        let mut place = self.state.lock().await;
        let state = place.as_mut().ok_or_else(closed)?;
        let mut batch = Batch::default();
        state.entries.add(&entry, &mut batch);
        if let Some((number, part)) = state.prepared.remove(entry.id()) {
            batch.remove(PREPARED, number..=number);
            part.keys
                .iter()
                .for_each(|key| drop(state.locks.remove(key)));
            if matches!(entry, Entry::Finished(_, End::Decided(Decision::Commit))) {
                state.apply::<W>(part.changes, &mut batch)?;
            }
        }
        let writing = self.journal.begin(batch).await?;
        drop(place);
        self.released.notify_waiters();
        Ok(writing.await?)
    }

    async fn locks(&self, id: &TransactionId) -> Vec<String> {
        let state = self.state.lock().await;
        let prepared = state.as_ref().and_then(|state| state.prepared.get(id));
        prepared.map_or_else(Vec::new, |(_, part)| part.keys.clone())
    }
}

impl<W: Work> fmt::Debug for Table<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.journal).finish()
    }
}
