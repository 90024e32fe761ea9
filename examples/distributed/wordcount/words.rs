//! Tokenization and word counting.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::io::{self, BufReader, Read};

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

/// The maximum length in bytes of a token, which is a sequence of bytes without a separator. Longer
/// tokens, such as in minified scripts or hex dumps, are split into pieces of this size to bound
/// memory use.
pub const MAX_TOKEN_LEN: usize = 4_096;

/// Returns whether `byte` separates tokens, which is true of all ASCII except letters, digits and
/// `_`. Non-ASCII bytes are never separators, so a separator cannot split a character.
pub fn is_separator(byte: u8) -> bool {
    BYTE_CLASSES[usize::from(byte)] == SEPARATOR
}

// The classes of bytes. They are bit flags, so that those of a token can be combined.
const SEPARATOR: u8 = 0;
const ASCII: u8 = 1;
const NON_ASCII: u8 = 2;

const BYTE_CLASSES: [u8; 256] = {
    let mut classes = [NON_ASCII; 256];
    let mut byte = 0;
    while byte < 128 {
        let is_word = (byte as u8).is_ascii_alphanumeric() || byte as u8 == b'_';
        classes[byte] = if is_word { ASCII } else { SEPARATOR };
        byte += 1;
    }

    classes
};

/// Calls `visit` with every word of `text`, and returns the number of pieces of [`MAX_TOKEN_LEN`]
/// bytes that were split from overlong tokens. ASCII letters in `text` must already be lower case.
///
/// A word is a sequence of Unicode letters, digits and `_`. Invalid UTF-8 separates words.
pub fn for_each_word(text: &[u8], mut visit: impl FnMut(&[u8])) -> u64 {
    let mut pos = 0;
    let mut splits = 0;
    while let Some(gap) = text[pos..].iter().position(|byte| !is_separator(*byte)) {
        let start = pos + gap;
        pos = start;

        let mut seen_classes = 0;
        while pos < text.len() && !is_separator(text[pos]) {
            seen_classes |= BYTE_CLASSES[usize::from(text[pos])];
            pos += 1;
        }

        let token = &text[start..pos];
        splits += (token.len() / MAX_TOKEN_LEN) as u64;

        for piece in token.chunks(MAX_TOKEN_LEN) {
            if seen_classes == ASCII {
                visit(piece);
            } else {
                for_each_unicode_word(piece, |word| visit(word.as_bytes()));
            }
        }
    }

    splits
}

fn for_each_unicode_word(token: &[u8], visit: impl FnMut(String)) {
    String::from_utf8_lossy(token)
        .split(|character: char| !character.is_alphanumeric() && character != '_')
        .filter(|word| !word.is_empty())
        .map(str::to_lowercase)
        .for_each(visit);
}

/// A map from words to counts, stored as one text buffer and a hash table of ranges into it.
///
/// Entries store their hash, so a reducer can merge a mapper's counts without rehashing any word.
#[derive(Default, Clone)]
pub struct WordCounts {
    text: Vec<u8>,
    table: HashTable<WordEntry>,
}

#[derive(Clone)]
struct WordEntry {
    hash: u64,
    start: usize,
    length: u32,
    count: u64,
}

impl WordEntry {
    fn range(&self) -> std::ops::Range<usize> {
        self.start..self.start + self.length as usize
    }
}

impl WordCounts {
    /// Hashes `word` with a fixed seed, so that all mappers compute the same value.
    pub fn hash(word: &[u8]) -> u64 {
        FixedState::with_seed(0).hash_one(word)
    }

    pub fn add(&mut self, hash: u64, word: &[u8], count: u64) {
        let Self { text, table } = self;
        let is_match = |entry: &WordEntry| entry.hash == hash && text[entry.range()] == *word;
        match table.entry(hash, is_match, |entry| entry.hash) {
            Entry::Occupied(mut entry) => entry.get_mut().count += count,
            Entry::Vacant(vacant) => {
                let start = text.len();
                let length = word.len() as u32;
                text.extend_from_slice(word);

                vacant.insert(WordEntry {
                    hash,
                    start,
                    length,
                    count,
                });
            }
        }
    }

    pub fn merge(&mut self, other: &Self) {
        for entry in &other.table {
            self.add(entry.hash, &other.text[entry.range()], entry.count);
        }
    }

    pub fn distinct(&self) -> usize {
        self.table.len()
    }

    pub fn total(&self) -> u64 {
        self.table.iter().map(|entry| entry.count).sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.table.iter().map(|entry| {
            let word = std::str::from_utf8(&self.text[entry.range()]);
            (word.expect("words are valid UTF-8"), entry.count)
        })
    }
}

/// Counts the words of `file` sequentially. This is the reference implementation for `--check`: it
/// follows the same rules as [`for_each_word`] but splits tokens independently.
pub fn count_sequentially(file: impl Read, counts: &mut HashMap<String, u64>) -> io::Result<()> {
    let mut token = Vec::new();
    let mut flush = |token: &mut Vec<u8>| {
        for_each_unicode_word(token, |word| *counts.entry(word).or_insert(0) += 1);
        token.clear();
    };

    for byte in BufReader::new(file).bytes() {
        let byte = byte?;
        if byte.is_ascii() && !byte.is_ascii_alphanumeric() && byte != b'_' {
            flush(&mut token);
        } else {
            token.push(byte);
            if token.len() == MAX_TOKEN_LEN {
                flush(&mut token);
            }
        }
    }

    flush(&mut token);
    Ok(())
}
