//! Detects a changed `apply` by the states that it computes from sample events.

use std::collections::BTreeMap;

use crc32c::crc32c_append;
use greenroom::codec::reflection;

use super::description::{Definition, Record, SEPARATOR, Types};
use super::place::run_user_code;
use super::{cbor, samples};
use crate::stored_types::Replay;

/// How often a history is replayed to see whether its state depends on the order of a hash map. Two
/// equally likely states then go unnoticed once in half a million times.
const REPLAYS: usize = 20;

/// The records of the sample events, by the name of their fact, such as `apply Added`.
pub(super) struct Histories(BTreeMap<String, Vec<Vec<u8>>>);

impl Histories {
    pub(super) fn new(types: &Types, events: &Record) -> Self {
        let is_enum = matches!(
            types.definition(&events.format),
            Some(Definition::Enum { .. })
        );

        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for sample in samples::of_record(types, events) {
            if sample.is_extreme {
                continue;
            }

            let variant = cbor::variant_of(&sample.value).filter(|_| is_enum);
            let name = format!("apply {}", variant.unwrap_or("events"));
            let record = reflection::record(events.version, &sample.value);
            groups.entry(name).or_default().push(record);
        }

        Self(groups)
    }

    /// Returns the histories that end with one of `group`. Many events only act after another one.
    fn ending_with<'a>(&'a self, group: &'a [Vec<u8>]) -> Vec<Vec<&'a [u8]>> {
        let earlier: Vec<&[u8]> = match self.0.len() {
            1 => group.iter().map(Vec::as_slice).collect(),
            _ => self.0.values().map(|events| &*events[0]).collect(),
        };

        let mut histories = Vec::new();
        for event in group {
            histories.extend([
                vec![&**event],
                vec![event, event],
                [&earlier[..], &[event]].concat(),
            ]);
        }

        histories.extend(earlier.iter().map(|event| vec![*event, &group[0]]));
        histories.push(earlier.into_iter().rev().chain([&*group[0]]).collect());
        histories
    }

    /// Returns a fact for each variant: one state for the reader, a `+` for each history that has a
    /// repeatable state, and the checksum of those states.
    pub(super) fn record(&self, replay: Replay) -> BTreeMap<String, String> {
        let facts = self.0.iter().map(|(name, group)| {
            let histories = self.ending_with(group);
            let marks = histories.iter().map(|events| {
                let first = state(replay, events);
                let is_repeatable =
                    first.is_some() && (1..REPLAYS).all(|_| state(replay, events) == first);
                if is_repeatable { '+' } else { '-' }
            });
            let marks: String = marks.collect();

            (name.clone(), summarize(replay, &histories, &marks))
        });

        facts.collect()
    }

    /// Describes how `replay` differs from the one that has recorded `facts`.
    pub(super) fn difference(
        &self,
        replay: Replay,
        facts: &BTreeMap<String, String>,
    ) -> Option<String> {
        let mut difference = None;
        for (name, group) in &self.0 {
            let Some(old) = facts.get(name) else { continue };

            let marks = old.rsplit(SEPARATOR).nth(1).unwrap_or_default();
            let new = summarize(replay, &self.ending_with(group), marks);
            let [before, now] =
                [old, &new].map(|fact| fact.rsplitn(3, SEPARATOR).last().unwrap_or_default());
            let event = name.trim_start_matches("apply ");
            if before != now {
                return Some(format!(
                    "`apply` computes {now} instead of {before} after `{event}`"
                ));
            }

            if *old != new {
                difference = Some("`apply` computes another state from the same events".to_owned());
            }
        }

        difference
    }
}

/// Returns `None` if `apply` panics, as it may for a history that no handler would produce.
fn state(replay: Replay, events: &[&[u8]]) -> Option<Vec<u8>> {
    run_user_code(|| replay(events)).ok()
}

fn summarize(replay: Replay, histories: &[Vec<&[u8]>], marks: &str) -> String {
    let states: Vec<_> = histories
        .iter()
        .zip(marks.chars())
        .filter(|(_, mark)| *mark == '+')
        .map(|(events, _)| state(replay, events).unwrap_or_default())
        .collect();

    let checksum = states
        .iter()
        .fold(0, |sum, state| crc32c_append(sum, state));
    let first = states
        .first()
        .map_or_else(|| "not checked".to_owned(), |state| cbor::show(state));
    format!("{first:.200}{SEPARATOR}{marks}{SEPARATOR}{checksum:08x}")
}
