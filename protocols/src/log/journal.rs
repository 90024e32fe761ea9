//! [`ReplicaJournal`]: how a replica's part of a log is kept in a [`Journal`].

use std::collections::VecDeque;
use std::future::Future;
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use crc32c::crc32c;
use greenroom::{Actor, ActorRef, Context};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    Configuration, Content, Entry, Failure, Fetch, ReplicaId, Saved, Write,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::application::{Application, decode_state};
use super::errors::OpenError;
use crate::journal::{Batch, Journal, JournalError, Written};

/// On this shelf are what is known besides the entries; which log it is and with whom it began;
/// whose journal it is, before there is a log; and how it ends.
const HEAD: u8 = 0;
/// What was written together is one record, under the index of its first entry.
const ENTRIES: u8 = 1;
/// Parts of snapshots: those of the last one, of the one before, which may be on its way to
/// somebody, and of one that comes.
const SNAPSHOTS: u8 = 2;

/// The record of [`HEAD`] that marks a journal as rolled back. It holds the index of a lost entry.
const ROLLED_BACK: u64 = 4;

/// How many bytes of a snapshot are in a record. All replicas of a log have the same, so that each
/// part that one sends is a record for the other.
const PART: usize = 64 << 10;

/// About how many bytes an entry has, with a short command.
const ENTRY: usize = 32;

/// The number of a part, after the index of the snapshot: for 2^44 entries, and 64 GiB.
const PART_BITS: u32 = 20;

/// How a journal ends, written with each change: the last index, and the checksum of what is known
/// besides the entries. A record that is gone has no checksum that fails.
type End = (u64, u32);

/// What a replica has written to its journal, and how it writes more.
pub(super) struct ReplicaJournal {
    journal: Journal,
    /// What the journal holds once all is written that was begun.
    saved: Saved<Bytes>,
    /// The checksum of what is known besides the entries.
    sum: u32,
    /// The index of the first entry of each record.
    firsts: VecDeque<u64>,
    founders: Configuration,
}

fn read<T: DeserializeOwned>(record: &[u8]) -> Result<T, OpenError> {
    postcard::from_bytes(record).map_err(|error| OpenError::Foreign(error.to_string()))
}

fn written<T: Serialize + ?Sized>(record: &T) -> Vec<u8> {
    postcard::to_allocvec(record).expect("memory takes all, and everything here has a form")
}

fn is_of(replica: &ReplicaId, node: &NodeName) -> Result<(), OpenError> {
    match replica.node == *node {
        true => Ok(()),
        false => Err(OpenError::Foreign(format!("it is that of {replica}"))),
    }
}

const fn place(snapshot: u64, offset: u64) -> u64 {
    (snapshot << PART_BITS) + offset / PART as u64
}

impl ReplicaJournal {
    /// What the journal of this node's replica of this log holds; `None` if it has not begun.
    pub(super) async fn open(
        journal: Journal,
        name: &str,
        node: &NodeName,
    ) -> Result<Option<Self>, OpenError> {
        let head = journal.read(HEAD, ..).await?;
        let (head, beginning, end) = match &head[..] {
            [] | [(2, _)] => return Ok(None),
            [.., (ROLLED_BACK, index)] => {
                let failure = Failure::RolledBack(read(index)?);
                return Err(OpenError::Incomplete(format!("log {name:?}: {failure}")));
            }
            [(0, head), (1, beginning), .., (3, end)] => (head, beginning, end),
            _ => return Err(OpenError::Incomplete("its head lacks a record".to_owned())),
        };
        let (found, founders): (String, Configuration) = read(beginning)?;
        if found != name {
            return Err(OpenError::Foreign(format!("it is of the log {found:?}")));
        }
        let mut saved: Saved<Bytes> = read(head)?;
        is_of(&saved.replica, node)?;
        let records = journal.read_all(ENTRIES).await?;
        let firsts = records.iter().map(|(first, _)| *first).collect();
        let entries = records.iter().map(|(_, entries)| read(entries));
        let entries: Vec<Vec<Arc<Entry<_>>>> = entries.collect::<Result<_, _>>()?;
        let is_kept = |entry: &Arc<Entry<_>>| entry.position.index > saved.base.index;
        saved.entries = entries.into_iter().flatten().filter(is_kept).collect();
        let last = saved
            .entries
            .last()
            .map_or(saved.base.index, |it| it.position.index);
        let (end, sum): (End, _) = (read(end)?, crc32c(head));
        if end != (last, sum) {
            let text = format!(
                "its newest records are gone: it ends at {last}, not at {}",
                end.0
            );
            return Err(OpenError::Incomplete(text));
        }
        Ok(Some(Self {
            journal,
            saved,
            sum,
            firsts,
            founders,
        }))
    }

    /// Whom an empty journal makes a node: the same one each time, whoever was told meanwhile.
    pub(super) async fn identity(
        journal: &Journal,
        node: NodeName,
        number: u64,
    ) -> Result<ReplicaId, OpenError> {
        if let [(_, known)] = &journal.read(HEAD, 2..=2).await?[..] {
            let known = read(known)?;
            is_of(&known, &node)?;
            return Ok(known);
        }
        let me = ReplicaId {
            node,
            journal: number,
        };
        let mut batch = Batch::default();
        batch.put(HEAD, 2, written(&me));
        journal.write(batch).await?;
        Ok(me)
    }

    /// Begins an empty journal with this, for the log of this name.
    pub(super) async fn begin(
        journal: Journal,
        name: &str,
        saved: Saved<Bytes>,
    ) -> Result<Self, JournalError> {
        let mut own = Self {
            journal,
            founders: saved.configuration.clone(),
            saved,
            sum: 0,
            firsts: VecDeque::new(),
        };
        let mut batch = Batch::default();
        own.put_head(&mut batch);
        batch.put(HEAD, 1, written(&(name, &own.founders)));
        own.put_end(&mut batch);
        own.journal.write(batch).await?;
        Ok(own)
    }

    /// Makes [`open`](Self::open) refuse this journal, so that a restart cannot let it vote.
    pub(super) async fn mark_rolled_back(&self, index: u64) -> Result<(), JournalError> {
        let mut batch = Batch::default();
        batch.put(HEAD, ROLLED_BACK, written(&index));
        self.journal.write(batch).await
    }

    pub(super) const fn saved(&self) -> &Saved<Bytes> {
        &self.saved
    }

    /// The members with which the log began.
    pub(super) const fn founders(&self) -> &Configuration {
        &self.founders
    }

    /// Puts down all that is known besides the entries.
    fn put_head(&mut self, batch: &mut Batch) {
        let entries = take(&mut self.saved.entries);
        let head = written(&self.saved);
        self.sum = crc32c(&head);
        batch.put(HEAD, 0, head);
        self.saved.entries = entries;
    }

    fn last(&self) -> u64 {
        self.saved.base.index + self.saved.entries.len() as u64
    }

    fn put_end(&self, batch: &mut Batch) {
        let end: End = (self.last(), self.sum);
        batch.put(HEAD, 3, written(&end));
    }

    /// Has an actor told this once the journal is closed.
    pub(super) fn watch<A: Actor>(&self, ctx: &mut Context<A>, closed: A::Msg) {
        self.journal.watch(ctx, closed);
    }

    /// Begins to write what a replica wants written, which is told when it is durable.
    pub(super) async fn write(
        &mut self,
        write: Write<Bytes>,
        writer: ActorRef<Written>,
    ) -> Result<(), JournalError> {
        let mut batch = Batch::default();
        let number = write.number;
        let last = self.last();
        let first = write.entries.first().map(|it| it.position.index);
        let base = write.compaction.as_ref().map(|it| it.base.index);
        let has_more = write.ballot.is_some() || base.is_some() || !write.chunks.is_empty();
        for chunk in &write.chunks {
            let index = chunk.snapshot.last.index;
            if chunk.offset == 0 {
                // Another leader may have sent a longer one.
                batch.remove(SNAPSHOTS, place(index, 0)..place(index + 1, 0));
            }
            let first = place(index, chunk.offset);
            for (part, number) in chunk.bytes.chunks(PART).zip(first..) {
                batch.put(SNAPSHOTS, number, part.to_vec());
            }
        }
        self.saved
            .apply(write)
            .expect("a replica writes without gaps");
        if has_more {
            self.put_head(&mut batch);
        }
        if let Some(base) = base {
            batch.remove(SNAPSHOTS, ..place(base, 0));
            self.cut(&mut batch);
        }
        if let Some(first) = first {
            self.put_entries(first, first <= last, &mut batch);
        }
        self.put_end(&mut batch);
        self.journal.begin_as(writer, number, batch).await
    }

    /// Takes out records that have nothing more than the log was cut by.
    fn cut(&mut self, batch: &mut Batch) {
        let base = self.saved.base.index;
        if self.saved.entries.is_empty() {
            self.firsts.clear();
            return batch.remove(ENTRIES, ..);
        }
        while self.firsts.get(1).is_some_and(|next| *next <= base + 1) {
            self.firsts.pop_front();
        }
        if let Some(first) = self.firsts.front() {
            batch.remove(ENTRIES, ..*first);
        }
    }

    /// Puts down all entries from this index on. Where they replace others, what was written
    /// together with some of those is written anew.
    fn put_entries(&mut self, mut first: u64, replace: bool, batch: &mut Batch) {
        if replace {
            batch.remove(ENTRIES, first..);
            while self.firsts.back().is_some_and(|last| *last >= first) {
                self.firsts.pop_back();
            }
            first = self.firsts.pop_back().unwrap_or(first);
        }
        self.firsts.push_back(first);
        let before = first.saturating_sub(self.saved.base.index + 1);
        let entries = &self.saved.entries[before as usize..];
        let record = Vec::with_capacity(entries.len() * ENTRY);
        let record = postcard::to_extend(entries, record).expect("an entry has a form");
        batch.put(ENTRIES, first, record);
    }

    /// Writes down what the application has come to with the entry of this index; the last time it
    /// was that of the other one.
    pub(super) fn keep(
        &self,
        index: u64,
        before: u64,
        state: Vec<u8>,
    ) -> (
        Content,
        impl Future<Output = Result<(), JournalError>> + Send + use<>,
    ) {
        /// So many parts at a time, so that what the replica writes meanwhile does not wait long.
        const PARTS: usize = 128;
        let content = Content {
            length: state.len() as u64,
            sum: crc32c(&state),
        };
        let mut batch = Batch::default();
        // The replica had no use for these.
        let last = self.saved.snapshot.as_ref().map_or(0, |it| it.last.index);
        batch.remove(SNAPSHOTS, place(last + 1, 0)..place(before, 0));
        let journal = self.journal.clone();
        let writing = async move {
            for (parts, number) in state.chunks(PARTS * PART).zip(0..) {
                let first = place(index, 0) + number * PARTS as u64;
                for (part, number) in parts.chunks(PART).zip(first..) {
                    batch.put(SNAPSHOTS, number, part.to_vec());
                }
                journal.write(take(&mut batch)).await?;
            }
            Ok(())
        };
        (content, writing)
    }

    /// Reads the part of a snapshot that another replica needs; `None` if it is not there any more.
    pub(super) fn part(
        &self,
        fetch: &Fetch,
    ) -> impl Future<Output = Result<Option<Arc<[u8]>>, JournalError>> + Send + 'static {
        let first = place(fetch.snapshot.last.index, fetch.offset);
        let more = (fetch.length / PART).saturating_sub(1) as u64;
        let journal = self.journal.clone();
        async move {
            let parts = journal.read(SNAPSHOTS, first..=first + more).await?;
            let is_there = parts.first().is_some_and(|(number, _)| *number == first);
            let parts: Vec<_> = parts.into_iter().flat_map(|(_, part)| part).collect();
            Ok(is_there.then(|| parts.into()))
        }
    }

    /// Decodes the latest snapshot. Returns the default state for an empty log and for a witness.
    pub(super) async fn application<A: Application>(&self) -> Result<A, OpenError> {
        let snapshot = self.saved.snapshot.as_ref();
        let Some((index, wanted)) = snapshot.and_then(|it| Some((it.last.index, it.content?)))
        else {
            return Ok(A::default());
        };
        let (mut state, mut next) = (Vec::with_capacity(wanted.length as usize), place(index, 0));
        while (state.len() as u64) < wanted.length {
            let parts = self
                .journal
                .read(SNAPSHOTS, next..place(index + 1, 0))
                .await?;
            let Some((last, _)) = parts.last() else { break };
            next = last + 1;
            parts.iter().for_each(|(_, part)| state.extend(part));
        }
        let found = Content {
            length: state.len() as u64,
            sum: crc32c(&state),
        };
        if found != wanted {
            let text =
                format!("of the snapshot with entry {index} is {found:?} there, not {wanted:?}");
            return Err(OpenError::Incomplete(text));
        }
        Ok(decode_state(&state, index)?)
    }
}
