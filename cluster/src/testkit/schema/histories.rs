//! Detects a changed `apply` by the states that it computes from sample events.

use std::collections::{BTreeMap, BTreeSet};

use crc32c::crc32c_append;
use greenroom::codec::reflection;

use super::description::{Definition, Record, SEPARATOR, Types};
use super::place::run_user_code;
use super::{cbor, other_values, samples};
use crate::stored_types::Replay;

/// How often a history is replayed to see whether its state depends on the order of a hash map. Two
/// equally likely states then go unnoticed once in half a million times.
const REPLAYS: usize = 20;

/// The sample events, by the name of their fact, such as `apply Added`.
pub(super) struct Histories {
    version: u32,
    groups: BTreeMap<String, Group>,
}

/// The encoded events of one variant.
#[derive(Default)]
struct Group {
    /// Their values are mostly equal, so that an event can refer to an earlier one.
    samples: Vec<Vec<u8>>,
    /// The samples from which `varied` has been made.
    originals: Vec<Vec<u8>>,
    /// Each differs from a sample in one value.
    varied: BTreeSet<Vec<u8>>,
}

type History<'a> = Vec<&'a [u8]>;

impl Histories {
    pub(super) fn new(types: &Types, events: &Record) -> Self {
        let is_enum = matches!(
            types.definition(&events.format),
            Some(Definition::Enum { .. })
        );

        let mut groups = BTreeMap::<_, Group>::new();
        for sample in samples::of_record(types, events) {
            if sample.is_extreme {
                continue;
            }

            let variant = cbor::variant_of(&sample.value).filter(|_| is_enum);
            let name = format!("apply {}", variant.unwrap_or("events"));
            let group = groups.entry(name).or_default();
            if sample.is_derived {
                group.varied.insert(sample.value);
                continue;
            }

            if sample.has_content {
                group.varied.extend(other_values::of(types, &sample.value));
                group.originals.push(sample.value.clone());
            }
            group.samples.push(sample.value);
        }

        Self {
            version: events.version,
            groups,
        }
    }

    /// Returns the histories of each fact.
    fn by_fact(&self) -> BTreeMap<String, Vec<History<'_>>> {
        let mut facts = BTreeMap::new();
        for (name, group) in &self.groups {
            facts.insert(name.clone(), self.ending_with(&group.samples));

            if !group.varied.is_empty() {
                let name = format!("{name} with other values");
                facts.insert(name, self.ending_with_varied(group));
            }
        }

        facts
    }

    /// Returns an event of each variant, or `own` if there is only one group. Many events only act
    /// after another one.
    fn earlier<'a>(&'a self, own: &'a [Vec<u8>]) -> History<'a> {
        if self.groups.len() == 1 {
            return own.iter().map(Vec::as_slice).collect();
        }

        let groups = self.groups.values();
        groups.map(|group| &*group.samples[0]).collect()
    }

    fn ending_with_varied<'a>(&'a self, group: &'a Group) -> Vec<History<'a>> {
        let earlier = self.earlier(&group.originals);
        let reversed: History<'_> = earlier.iter().rev().copied().collect();

        let mut histories = Vec::new();
        for event in &group.varied {
            for start in [&[][..], &earlier[..], &reversed[..]] {
                histories.push([start, &[event.as_slice()]].concat());
            }
        }

        histories
    }

    /// Returns the histories that end with one of `group`.
    fn ending_with<'a>(&'a self, group: &'a [Vec<u8>]) -> Vec<History<'a>> {
        let earlier = self.earlier(group);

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
        let facts = self.by_fact().into_iter().map(|(name, histories)| {
            let marks = histories.iter().map(|events| {
                let first = self.state(replay, events);
                let is_repeatable =
                    first.is_some() && (1..REPLAYS).all(|_| self.state(replay, events) == first);
                if is_repeatable { '+' } else { '-' }
            });
            let marks: String = marks.collect();

            (name, self.summarize(replay, &histories, &marks))
        });

        facts.collect()
    }

    /// Returns the sets of paths in an event that have equal values in all accepted events.
    pub(super) fn indistinct(&self, is_accepted: &dyn Fn(&[u8]) -> bool) -> BTreeSet<Vec<String>> {
        let groups = self.groups.values();
        let events = groups
            .flat_map(|group| group.samples.iter().chain(&group.varied))
            .filter(|event| is_accepted(event));
        let varied = other_values::varied_paths(events);

        let originals = self.groups.values().flat_map(|group| &group.originals);
        originals
            .flat_map(|original| other_values::indistinct(original, &varied))
            .collect()
    }

    /// Describes how `replay` differs from the one that has recorded `facts`.
    pub(super) fn difference(
        &self,
        replay: Replay,
        facts: &BTreeMap<String, String>,
    ) -> Option<String> {
        let mut difference = None;
        for (name, histories) in self.by_fact() {
            let Some(old) = facts.get(&name) else {
                continue;
            };

            let marks = old.rsplit(SEPARATOR).nth(1).unwrap_or_default();
            let new = self.summarize(replay, &histories, marks);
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

    /// Returns `None` if `apply` panics, as it may for a history that no handler would produce.
    fn state(&self, replay: Replay, events: &[&[u8]]) -> Option<Vec<u8>> {
        let records: Vec<_> = events
            .iter()
            .map(|event| reflection::record(self.version, event))
            .collect();
        let records: Vec<_> = records.iter().map(Vec::as_slice).collect();

        run_user_code(|| replay(&records)).ok()
    }

    fn summarize(&self, replay: Replay, histories: &[History<'_>], marks: &str) -> String {
        let states: Vec<_> = histories
            .iter()
            .zip(marks.chars())
            .filter(|(_, mark)| *mark == '+')
            .map(|(events, _)| self.state(replay, events).unwrap_or_default())
            .collect();

        let checksum = states
            .iter()
            .fold(0, |sum, state| crc32c_append(sum, state));
        let first = states
            .first()
            .map_or_else(|| "not checked".to_owned(), |state| cbor::show(state));
        format!("{first:.200}{SEPARATOR}{marks}{SEPARATOR}{checksum:08x}")
    }
}
