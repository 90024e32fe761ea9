//! The conformance suite for [`EntityStore`] implementations.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};

use super::Rejection::{Fenced, Gap, ShardCount};
use super::{EntityStore, Owner, Page, Rejection, Scan, ShardWrite};

/// Tests that a custom [`EntityStore`] keeps the contract of the trait.
///
/// The store must be empty. The suite leaves data in it, under entity types whose names start with
/// `conformance`. It does not test that writes survive a crash, or that calls fail in an outage.
/// It uses 8 shards, which must be in one [partition](EntityStore::partition_of).
///
/// # Panics
///
/// Panics at the first violation of the contract, or if a call to the store fails.
///
/// # Cancel safety
///
/// If the future is dropped, the data written so far stays in the store.
pub async fn run_conformance_suite(store: &dyn EntityStore) {
    run_conformance_suite_boxed(store).await
}

fn run_conformance_suite_boxed(store: &dyn EntityStore) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        check_claims(store).await;
        check_sequence_numbers(store).await;
        check_mixed_calls(store).await;
        check_deletions(store).await;
        check_long_keys(store).await;
        check_largest_writes(store).await;
        check_against_model(store).await;
        check_tails(store).await;
        check_skip(store).await;
    })
}

const SHARDS: u32 = 8;
const OWNER: Owner = owner(5, 1);

type Keys = Range<Vec<u8>>;
type Records = BTreeMap<Vec<u8>, Vec<u8>>;

const fn owner(epoch: u64, token: u64) -> Owner {
    Owner { epoch, token }
}

/// Returns a range with every key that the suite uses.
fn all_keys() -> Keys {
    Vec::new()..vec![0xff; 8]
}

/// Returns a write that sets the key `[key]` to `[key]`.
fn put(shard: u32, owner: Owner, sequence: u64, key: u8) -> ShardWrite {
    ShardWrite {
        shard,
        owner,
        sequence,
        changes: BTreeMap::from([(vec![key], Some(vec![key]))]),
        ..ShardWrite::default()
    }
}

/// The expected contents of a shard.
#[derive(Clone, Default)]
struct Model {
    sequence: u64,
    records: Records,
}

impl Model {
    /// Returns a shard after one [`put`] for each of `keys`.
    fn after_puts(keys: &[u8]) -> Self {
        Self {
            sequence: keys.len() as u64,
            records: keys.iter().map(|&key| (vec![key], vec![key])).collect(),
        }
    }

    /// Applies the next write of `shard`, and returns it.
    fn write(
        &mut self,
        shard: u32,
        deleted_ranges: Vec<Keys>,
        changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    ) -> ShardWrite {
        self.sequence += 1;

        for keys in &deleted_ranges {
            self.records.retain(|key, _| !keys.contains(key));
        }
        for (key, value) in changes.clone() {
            match value {
                Some(value) => self.records.insert(key, value),
                None => self.records.remove(&key),
            };
        }

        ShardWrite {
            shard,
            owner: OWNER,
            sequence: self.sequence,
            deleted_ranges,
            changes,
            ..ShardWrite::default()
        }
    }

    /// Asserts that `page` is a valid result of `scan`. It does not print records, which can be
    /// very large.
    fn check(&self, scan: &Scan, page: &Page, case: &str) {
        let case = format!("{case}: the page of shard {}", scan.shard);
        assert_eq!(page.sequence, self.sequence, "{case} has a wrong sequence");
        assert!(page.records.len() <= scan.limit, "{case} exceeds its limit");

        let records = self.records.iter();
        let mut expected = records.filter(|(key, _)| scan.keys.contains(*key));
        for (index, (key, value)) in page.records.iter().enumerate() {
            let is_expected = expected.next() == Some((key, value));
            assert!(is_expected, "{case} has a wrong record at index {index}");
        }

        let is_valid = page.has_more || expected.next().is_none();
        assert!(is_valid, "{case} lacks records, but `has_more` is false");
    }
}

/// One entity type in the store under test.
struct Subject<'a> {
    store: &'a dyn EntityStore,
    entity_type: &'a str,
}

impl<'a> Subject<'a> {
    /// Claims the shards `0..claimed` for [`OWNER`].
    async fn new(store: &'a dyn EntityStore, entity_type: &'a str, claimed: u32) -> Self {
        let subject = Self { store, entity_type };

        let claims: Vec<_> = (0..claimed).map(|shard| (shard, OWNER)).collect();
        let results = subject.claim(SHARDS, &claims).await;
        let expected = vec![Ok(0); claims.len()];
        assert_eq!(results, expected, "the first claims in an empty store");
        subject
    }

    async fn claim(&self, count: u32, claims: &[(u32, Owner)]) -> Vec<Result<u64, Rejection>> {
        let results = self.store.claim(self.entity_type, count, claims).await;
        results.expect("the store failed to claim")
    }

    fn typed(&self, mut write: ShardWrite) -> Arc<ShardWrite> {
        write.entity_type = self.entity_type.into();
        Arc::new(write)
    }

    async fn write(&self, writes: Vec<ShardWrite>) -> Vec<Result<(), Rejection>> {
        let writes: Vec<_> = writes.into_iter().map(|write| self.typed(write)).collect();
        let results = self.store.write(&writes).await;
        results.expect("the store failed to write")
    }

    async fn apply(&self, writes: Vec<ShardWrite>, case: &str) {
        let expected = vec![Ok(()); writes.len()];
        assert_eq!(self.write(writes).await, expected, "{case}");
    }

    /// Reads `scans` to their ends, and compares each page with the model of its shard.
    async fn check_scans(&self, mut scans: Vec<Scan>, models: &[Model], case: &str) {
        while !scans.is_empty() {
            let pages = self.store.read(self.entity_type, &scans).await;
            let pages = pages.expect("the store failed to read");
            assert_eq!(pages.len(), scans.len(), "{case}: the number of pages");

            let is_stuck = pages[0].has_more && pages[0].records.is_empty();
            assert!(!is_stuck, "{case}: the first page makes no progress");

            let mut remaining = Vec::new();
            for (mut scan, page) in scans.into_iter().zip(pages) {
                models[scan.shard as usize].check(&scan, &page, case);
                if let Some((last, _)) = page.records.last() {
                    scan.keys.start.clone_from(last);
                    scan.keys.start.push(0);
                }
                if page.has_more {
                    remaining.push(scan);
                }
            }
            scans = remaining;
        }
    }

    /// Asserts that the first shards have exactly the contents of `models`.
    async fn check(&self, models: &[Model], case: &str) {
        let scan = |shard: u32| Scan {
            shard,
            keys: all_keys(),
            limit: usize::MAX,
            sequence: None,
            skip: None,
        };
        let scans = (0..models.len() as u32).map(scan).collect();
        self.check_scans(scans, models, case).await;
    }
}

async fn check_claims(store: &dyn EntityStore) {
    let subject = Subject::new(store, "conformance claims", 1).await;
    let rival = owner(5, u64::MAX);
    let later = owner(1 << 40, 0);

    // After each claim, its owner writes the next record. Then the first owner tries again.
    let mut keys = Vec::new();
    for (case, count, claimant, claimed, written) in [
        ("the same owner", SHARDS, OWNER, Ok(0), Ok(())),
        ("a lower epoch", SHARDS, owner(4, 1), Err(Fenced(5)), Err(5)),
        ("a wrong count", 9, later, Err(ShardCount(SHARDS)), Err(5)),
        ("the same owner again", SHARDS, OWNER, Ok(1), Ok(())),
        ("another token", SHARDS, rival, Ok(2), Ok(())),
        ("a higher epoch", SHARDS, later, Ok(3), Ok(())),
    ] {
        let results = subject.claim(count, &[(0, claimant)]).await;
        assert_eq!(results, [claimed], "a claim with {case}");

        let key = keys.len() as u8 + 1;
        let results = subject.write(vec![put(0, claimant, key.into(), key)]).await;
        let expected = [written.map_err(Fenced)];
        assert_eq!(results, expected, "a write after a claim with {case}");
        if written.is_ok() {
            keys.push(key);
        }

        if claimed.is_ok() && claimant != OWNER {
            let write = put(0, OWNER, u64::from(key) + 1, 0);
            let results = subject.write(vec![write]).await;
            let expected = [Err(Fenced(claimant.epoch))];
            assert_eq!(results, expected, "the old owner after a claim with {case}");
        }

        subject.check(&[Model::after_puts(&keys)], case).await;
    }
}

async fn check_sequence_numbers(store: &dyn EntityStore) {
    let subject = Subject::new(store, "conformance sequences", 1).await;
    let stale = owner(4, 1);
    let nobody = Owner::default();

    let cases = [
        ("a gap at the start", put(0, OWNER, 2, 9), Err(Gap(0)), 0),
        ("the first write", put(0, OWNER, 1, 1), Ok(()), 1),
        ("the second write", put(0, OWNER, 2, 2), Ok(()), 2),
        ("a repeat", put(0, OWNER, 2, 9), Ok(()), 2),
        ("an older repeat", put(0, OWNER, 1, 9), Ok(()), 2),
        ("a gap", put(0, OWNER, 4, 9), Err(Gap(2)), 2),
        ("a fenced repeat", put(0, stale, 2, 9), Err(Fenced(5)), 2),
        ("a fenced gap", put(0, stale, 4, 9), Err(Fenced(5)), 2),
        ("an unclaimed shard", put(1, OWNER, 1, 9), Err(Fenced(0)), 2),
        ("a default owner", put(1, nobody, 1, 9), Err(Fenced(0)), 2),
    ];

    for (case, mut write, expected, applied) in cases {
        // The key 9 marks a write that must have no effect, and neither must its ranges.
        if write.changes.contains_key([9_u8].as_slice()) {
            write.deleted_ranges.push(all_keys());
        }
        assert_eq!(subject.write(vec![write]).await, [expected], "{case}");

        let models = [Model::after_puts(&[1, 2][..applied]), Model::default()];
        subject.check(&models, case).await;
    }
}

/// The requests of a call are independent, and their results are in the order of the requests.
async fn check_mixed_calls(store: &dyn EntityStore) {
    let subject = Subject::new(store, "conformance mixed", 5).await;
    let writes = vec![put(4, OWNER, 1, 1), put(1, OWNER, 1, 1)];
    subject.apply(writes, "writes to two shards").await;

    let stale = owner(4, 1);
    let later = owner(6, 1);
    let claims = [(4, OWNER), (0, stale), (6, stale), (2, later)];
    let results = subject.claim(SHARDS - 1, &claims).await;
    assert_eq!(results, [Err(ShardCount(SHARDS)); 4], "a wrong shard count");

    let results = subject.claim(SHARDS, &claims).await;
    assert_eq!(
        results,
        [Ok(1), Err(Fenced(5)), Ok(0), Ok(0)],
        "mixed claims"
    );

    let (writes, expected): (Vec<_>, Vec<_>) = [
        (put(3, OWNER, 2, 2), Err(Gap(0))),
        (put(4, OWNER, 2, 2), Ok(())),
        (put(2, OWNER, 1, 2), Err(Fenced(6))),
        (put(1, OWNER, 1, 2), Ok(())),
        (put(5, OWNER, 1, 2), Err(Fenced(0))),
        (put(0, OWNER, 1, 2), Ok(())),
    ]
    .into_iter()
    .unzip();
    assert_eq!(subject.write(writes).await, expected, "mixed writes");

    let keys: [&[u8]; 6] = [&[2], &[1], &[], &[], &[1, 2], &[]];
    let models = keys.map(Model::after_puts);
    subject.check(&models, "mixed writes").await;

    let entity_type = "conformance mixed 2";
    let other = Subject { store, entity_type };
    let results = other.claim(SHARDS + 1, &[(4, stale)]).await;
    assert_eq!(results, [Ok(0)], "a claim for another entity type");
}

async fn check_deletions(store: &dyn EntityStore) {
    let subject = Subject::new(store, "conformance deletions", 1).await;
    let keys: [&[u8]; 8] = [b"", b"\0", b"a", b"a\0", b"a\xff", b"b", b"c", b"\xff"];
    let range = |start: usize, end: usize| keys[start].to_vec()..keys[end].to_vec();
    let set = |key: usize, value: &[u8]| vec![(keys[key].to_vec(), Some(value.to_vec()))];
    let delete = |key: &[u8]| vec![(key.to_vec(), None)];

    let mut models = [Model::default()];
    for (case, ranges, changes) in [
        ("an empty write", vec![], vec![]),
        ("an empty value", vec![], set(2, b"")),
        ("a deleted key", vec![], delete(b"a")),
        ("a deleted empty key", vec![], delete(b"")),
        ("a deleted missing key", vec![], delete(b"x")),
        ("the exclusive end of a range", vec![range(2, 5)], vec![]),
        ("an empty range", vec![range(2, 2)], vec![]),
        ("a reversed range", vec![range(6, 1)], vec![]),
        ("overlapping ranges", vec![range(0, 4), range(2, 7)], vec![]),
        ("a change in a range", vec![range(1, 6)], set(3, b"new")),
    ] {
        let all = keys.map(|key| (key.to_vec(), Some(case.as_bytes().to_vec())));
        let write = models[0].write(0, Vec::new(), BTreeMap::from(all));
        subject.apply(vec![write], case).await;

        let write = models[0].write(0, ranges, changes.into_iter().collect());
        subject.apply(vec![write], case).await;
        subject.check(&models, case).await;
    }
}

/// Keys are random, because a store may compress them to fit an index.
async fn check_long_keys(store: &dyn EntityStore) {
    let case = "the longest key and entity type";
    let mut random = Random(1);
    let mut entity_type = "conformance \0'%\u{1f98a}".to_owned();
    while entity_type.len() < 256 {
        entity_type.push(char::from(b'!' + random.below(94) as u8));
    }
    let subject = Subject::new(store, &entity_type, 1).await;

    let mut models = [Model::default()];
    let mut key = random.bytes(2400);
    // The keys differ only in their last byte.
    for (last, value) in [(0, Some(vec![1])), (0xff, Some(vec![2])), (0, None)] {
        key[2399] = last;
        let write = models[0].write(0, Vec::new(), BTreeMap::from([(key.clone(), value)]));
        subject.apply(vec![write], case).await;
        subject.check(&models, case).await;
    }
}

async fn check_largest_writes(store: &dyn EntityStore) {
    let case = "a write of `max_write_size`";
    let subject = Subject::new(store, "conformance sizes", 2).await;
    let mut random = Random(2);
    let mut models = [Model::default(), Model::default()];

    for (shard, count) in [(0_u32, 1_u8), (1, 100)] {
        // Each change counts its key, its value and 16 bytes.
        let size = store.max_write_size() / usize::from(count) - 17;
        let change = |key: u8| (vec![key], Some(random.bytes(size)));
        let changes = (0..count).map(change).collect();
        let write = models[shard as usize].write(shard, Vec::new(), changes);
        subject.apply(vec![write], case).await;
    }

    subject.check(&models, case).await;
}

/// Applies random writes to the same keys in several shards and entity types, and reads random
/// ranges in small pages. One name is a prefix of the other.
async fn check_against_model(store: &dyn EntityStore) {
    let subjects = [
        Subject::new(store, "conformance model", 3).await,
        Subject::new(store, "conformance model\0", 3).await,
    ];
    let mut random = Random(3);
    let mut models = [vec![Model::default(); 3], vec![Model::default(); 3]];

    for round in 0..40_usize {
        let case = format!("round {round} of random writes");
        let subject = &subjects[round % 2];
        let shards = &mut models[round % 2];

        let mut writes = Vec::new();
        for (shard, model) in shards.iter_mut().enumerate() {
            let ranges = (0..random.below(2)).map(|_| random.keys()).collect();
            let changes = (0..random.below(12)).map(|_| random.change()).collect();
            writes.push(model.write(shard as u32, ranges, changes));
        }
        subject.apply(writes, &case).await;

        let scans = (0..6).map(|_| random.scan(shards)).collect();
        subject.check_scans(scans, shards, &case).await;

        let other = (round + 1) % 2;
        subjects[other].check(&models[other], &case).await;
    }
}

/// Makes concurrent calls, each of which inserts and appends in two entity types. Some writes
/// replace the tail, and some are repeated or followed by a claim.
async fn check_tails(store: &dyn EntityStore) {
    let subjects = [
        Subject::new(store, "conformance tails", 3).await,
        Subject::new(store, "conformance tails 2", 3).await,
    ];
    let mut random = Random(4);
    let mut models = [vec![Model::default(); 3], vec![Model::default(); 3]];

    for round in 0..40 {
        let case = format!("round {round} of appends");

        let mut calls = vec![Vec::new(); 3];
        for (subject, shards) in subjects.iter().zip(&mut models) {
            for (shard, model) in shards.iter_mut().enumerate() {
                let ranges = (0..random.below(2)).map(|_| random.keys()).collect();
                let changes = (0..random.below(2)).map(|_| random.change()).collect();
                let mut write = model.write(shard as u32, ranges, changes);

                write.inserts.push((vec![1, round], random.bytes(2)));
                model.records.extend(write.inserts.clone());

                if random.below(4) > 0 {
                    write.appended = random.bytes(3);
                    let tail = model.records.entry(Vec::new()).or_default();
                    tail.extend(&write.appended);
                }

                calls[shard].push(subject.typed(write));
            }
        }

        let attempts = if round % 9 == 0 { 2 } else { 1 };
        for _ in 0..attempts {
            let writing: Vec<_> = calls.iter().map(|writes| store.write(writes)).collect();
            for results in join_all(writing).await {
                assert_eq!(results, Ok(vec![Ok(()); 2]), "{case}");
            }
        }

        if round % 7 == 0 {
            let claimed = subjects[0].claim(SHARDS, &[(0, OWNER)]).await;
            assert_eq!(claimed, [Ok(models[0][0].sequence)], "{case}");
        }

        for (subject, shards) in subjects.iter().zip(&models) {
            let scans = (0..6).map(|_| random.scan(shards)).collect();
            subject.check_scans(scans, shards, &case).await;
            subject.check(shards, &case).await;
        }
    }
}

/// A scan may leave out only the records between its `skip` and the value of that.
async fn check_skip(store: &dyn EntityStore) {
    let subject = Subject::new(store, "conformance skip", 1).await;
    let mut write = put(0, OWNER, 1, 10);
    let inserts = (11..16).map(|key| (vec![key], vec![14]));
    write.inserts.extend(inserts);
    subject.apply(vec![write], "a skip").await;

    for skip in [9, 11, 14, 15] {
        let scans = [Scan {
            shard: 0,
            keys: all_keys(),
            limit: 10,
            sequence: None,
            skip: Some(vec![skip]),
        }];
        let pages = store.read(subject.entity_type, &scans).await;
        let page = pages.expect("the store failed to read").remove(0);

        let keys: Vec<_> = page.records.iter().map(|(key, _)| key[0]).collect();
        let matches = |all: &[u8]| all == keys || (page.has_more && all.starts_with(&keys));
        let is_complete = matches(&[10, 11, 12, 13, 14, 15]);
        let has_skipped = skip == 11 && matches(&[10, 11, 14, 15]);
        let is_valid = is_complete || has_skipped;
        assert!(
            is_valid,
            "a scan that skips at {skip} has the keys {keys:?}"
        );
    }
}

/// A seeded generator (SplitMix64), so that a failure can be reproduced.
struct Random(u64);

impl Random {
    fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }

    fn below(&mut self, end: usize) -> usize {
        (self.number() % end as u64) as usize
    }

    fn bytes(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(len + 8);
        while bytes.len() < len {
            bytes.extend_from_slice(&self.number().to_le_bytes());
        }

        bytes.truncate(len);
        bytes
    }

    /// Returns one of few keys, so that they often collide or are prefixes of each other.
    fn key(&mut self) -> Vec<u8> {
        const BYTES: [u8; 4] = [0, 0x7f, 0x80, 0xff];
        let len = self.below(4);
        (0..len).map(|_| BYTES[self.below(4)]).collect()
    }

    /// Returns a range that may be empty or reversed.
    fn keys(&mut self) -> Keys {
        self.key()..self.key()
    }

    fn change(&mut self) -> (Vec<u8>, Option<Vec<u8>>) {
        let value = self.below(5).checked_sub(1).map(|len| self.bytes(len));
        (self.key(), value)
    }

    fn scan(&mut self, models: &[Model]) -> Scan {
        let shard = self.below(models.len());
        Scan {
            shard: shard as u32,
            keys: self.keys(),
            limit: 1 + self.below(5),
            sequence: (self.below(2) == 0).then_some(models[shard].sequence),
            skip: None,
        }
    }
}
