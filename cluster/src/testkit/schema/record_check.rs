//! [`RecordCheck`]: compares one kind of record between two releases, in both directions.

use std::collections::BTreeSet;

use super::description::{NextVersion, Record, Role, Types, without_case};
use super::file::print_format;
use super::finding::{Advice, Direction, Finding};
use super::gaps::{self, Gap, GapKind, Side};
use super::place::is_unsupported;
use super::release::{Code, Release};
use super::{cbor, samples};

/// One change makes many samples fail, so only this many different errors are shown.
const MAX_ERRORS: usize = 5;

const NEXT_LINE: &str = "\n  and: ";

/// Why the new release cannot read a sample.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ErrorKind {
    /// The new type requires a field that the sample lacks.
    MissingField,
    /// The sample has a variant or a field that the new type lacks.
    UnknownMember,
    Other,
}

impl ErrorKind {
    /// Classifies `error` by its text, because serde and the application's migrations report errors
    /// only as messages.
    fn of(error: &str) -> Self {
        if error.contains("missing field") {
            Self::MissingField
        } else if error.contains("unknown variant") || error.contains("does not keep") {
            Self::UnknownMember
        } else {
            Self::Other
        }
    }
}

pub(super) struct RecordCheck<'a> {
    pub(super) release: &'a Release,
    pub(super) code: &'a Code,
    pub(super) component: &'a str,
    /// The name of the record in its component, such as `reply Add`.
    pub(super) name: &'a str,
    pub(super) role: Role,
    pub(super) old_types: &'a Types,
    pub(super) old: &'a Record,
    pub(super) new: &'a Record,
}

impl RecordCheck<'_> {
    fn advice(&self) -> Advice {
        self.code.advice(self.role)
    }

    fn is_rebuilt(&self) -> bool {
        self.code.rebuilds(self.role)
    }

    fn finding(&self, direction: Direction, change: String, remedy: &str) -> Finding {
        Finding {
            subject: format!("{}, {}", self.component, self.name),
            change,
            direction,
            advice: Advice::new(self.advice().data, remedy),
        }
    }

    fn gaps(&self, direction: Direction) -> Vec<Gap> {
        let old = Side {
            types: self.old_types,
            format: &self.old.format,
            is_partial: false,
        };

        match direction {
            Direction::Upgrade => gaps::find(old, self.new_side()),
            Direction::Rollback => gaps::find(self.new_side(), old),
        }
    }

    fn new_side(&self) -> Side<'_> {
        Side {
            types: &self.release.description.types,
            format: &self.new.format,
            is_partial: false,
        }
    }

    /// Compares the new type with the one that the old migration reads as the next version.
    fn migration_gaps(&self, unchecked: &mut BTreeSet<String>) -> Vec<Gap> {
        let mut skip = |member: &str| {
            unchecked.insert(format!(
                "cannot check that the recorded migration of {}, {} reads {member} of version {}; \
                 simulate the rollback",
                self.component, self.name, self.new.version
            ));
        };

        let Some(format) = &self.old.next_format else {
            skip("the value");
            return Vec::new();
        };

        let migration = Side {
            types: self.old_types,
            format,
            is_partial: true,
        };
        let gaps = gaps::find(self.new_side(), migration);

        for gap in &gaps {
            if matches!(gap.kind, GapKind::Unchecked) {
                skip(&gap.member);
            }
        }

        gaps
    }

    fn is_retired(&self, value: &[u8]) -> bool {
        self.role == Role::Commands
            && cbor::variant_of(value)
                .is_some_and(|handler| self.code.retired_handlers.contains(&without_case(handler)))
    }

    /// Lets the new release read the samples of the old one. Adds those that it has `migrated`.
    pub(super) fn upgrade(&self, migrated: &mut BTreeSet<Vec<u8>>) -> Option<Finding> {
        let version = self.old.version;
        let reader = &self.code.readers[self.name];

        if self.new.version < version {
            let change = format!(
                "the version was lowered from {version} to {}",
                self.new.version
            );
            let remedy = "use a version that is higher than all earlier ones";
            return Some(self.finding(Direction::Upgrade, change, remedy));
        }

        let is_raised = self.new.version > version;
        let mut errors = Vec::new();
        for sample in samples::of_record(self.old_types, self.old) {
            // A migration is user code, which need not be able to compute with extreme values.
            let is_too_extreme = is_raised && sample.is_extreme;
            if is_too_extreme || self.is_retired(&sample.value) {
                continue;
            }

            match self.release.prober.read(reader, version, &sample.value) {
                Ok(()) if is_raised => {
                    migrated.insert(sample.value);
                }
                Ok(()) => {}
                Err(error) if self.is_rebuilt() && is_unsupported(&error) => {}
                Err(error) => {
                    // An offset in a sample tells the user nothing, and makes equal errors differ.
                    let error = without_offset(&error);
                    if !errors.contains(&error) {
                        errors.push(error);
                    }
                }
            }
        }

        if errors.is_empty() {
            return if is_raised {
                None
            } else {
                self.silent_change()
            };
        }

        if errors.len() > MAX_ERRORS {
            let rest = format!("{} more errors", errors.len() - MAX_ERRORS);
            errors.truncate(MAX_ERRORS);
            errors.push(rest);
        }

        // The codec suggests an alias, which a rollback would not survive.
        let change = errors
            .join(NEXT_LINE)
            .replace("serde(alias)", "serde(rename)");
        let kinds: Vec<_> = errors.iter().map(|error| ErrorKind::of(error)).collect();
        let remedy = self.upgrade_remedy(&kinds);
        Some(self.finding(Direction::Upgrade, change, &remedy))
    }

    fn upgrade_remedy(&self, errors: &[ErrorKind]) -> String {
        let migration = self.advice().remedy;
        let version = self.old.version;
        if self.new.version != version {
            return format!("{migration}; the migration must handle version {version}");
        }

        if self.is_rebuilt() {
            return migration;
        }

        let root = print_format(&self.old.format);
        let lacks_handler = || {
            self.gaps(Direction::Upgrade)
                .iter()
                .any(|gap| is_variant_of(gap, &root))
        };

        let simplest = if self.role == Role::Commands && lacks_handler() {
            "keep the handler's stored name with `#[message(stored_as = \"old_name\")]`, or call \
             `cluster.retire(Retired::Handler { .. })`"
        } else if errors.contains(&ErrorKind::MissingField) {
            "make a new field or argument an `Option`, or keep the stored name of a renamed one"
        } else if errors.contains(&ErrorKind::UnknownMember) {
            "restore it, or keep its stored name with `#[serde(rename = \"..\")]`"
        } else {
            "restore the type"
        };

        format!("{simplest}; or {migration}")
    }

    /// Finds a change after which old records are decoded without an error, but to a wrong value.
    fn silent_change(&self) -> Option<Finding> {
        let is_computed = self.role == Role::State && self.code.replay.is_some();
        let changes: Vec<_> = self
            .gaps(Direction::Upgrade)
            .into_iter()
            .filter_map(|gap| match gap.kind {
                GapKind::MissingField if is_computed => Some(format!(
                    "{} is new, and would ignore the events before a snapshot",
                    gap.member
                )),
                GapKind::UnknownVariant { .. } if gap.is_tolerated => Some(format!(
                    "{} is gone, and would be read as the `other` variant",
                    gap.member
                )),
                _ => None,
            })
            .collect();
        if changes.is_empty() {
            return None;
        }

        let change = changes.join(NEXT_LINE);
        Some(self.finding(Direction::Upgrade, change, &self.advice().remedy))
    }

    /// Checks that the old release can read what the new one writes. Adds what it cannot decide to
    /// `unchecked`.
    pub(super) fn rollback(&self, unchecked: &mut BTreeSet<String>) -> Option<Finding> {
        let old = self.old.version;
        let new = self.new.version;
        let mut gaps = match self.old.next_version {
            _ if old == new => self.gaps(Direction::Rollback),
            NextVersion::ReadAsIs => self.gaps(Direction::Rollback),
            NextVersion::Migrated if new.checked_sub(old) == Some(1) => {
                self.migration_gaps(unchecked)
            }
            NextVersion::Migrated | NextVersion::Unsupported if self.is_rebuilt() => return None,
            _ => {
                let change = format!("the recorded release cannot read version {new}");
                let remedy = format!(
                    "first deploy a release that stays at version {old}, and whose migration \
                     converts version {new} back; or accept the change, and do not roll back"
                );
                return Some(self.finding(Direction::Rollback, change, &remedy));
            }
        };

        // A new handler is harmless until it is called, and the call then fails visibly.
        let has_handlers = matches!(self.role, Role::Commands | Role::Message);
        let root = print_format(&self.new.format);
        let is_new_handler = |gap: &Gap| has_handlers && is_variant_of(gap, &root);

        gaps.retain(|gap| !gap.is_tolerated && !is_new_handler(gap));

        let remedy = self.rollback_remedy(&gaps.first()?.kind);
        let changes = gaps.iter().map(|Gap { kind, member, .. }| match kind {
            GapKind::UnknownVariant { .. } | GapKind::UnknownField => format!("{member} is new"),
            GapKind::MissingField => format!("{member} is not always written"),
            GapKind::OtherType { written, read } => {
                format!("{member} was `{read}` and is now `{written}`")
            }
            GapKind::UnknownSample(sample) => format!("{member} has the new sample {sample}"),
            GapKind::UnknownVariation(change) => format!("{member} can now have `{change}`"),
            GapKind::Unchecked => format!("{member} cannot be checked"),
        });

        let change = changes.collect::<Vec<_>>().join(NEXT_LINE);
        Some(self.finding(Direction::Rollback, change, &remedy))
    }

    fn rollback_remedy(&self, kind: &GapKind) -> String {
        let is_migrated =
            self.old.version != self.new.version && self.old.next_version == NextVersion::Migrated;

        let simplest = match kind {
            _ if is_migrated => "write this version as the recorded migration reads it, or ",
            _ if self.is_rebuilt() => return self.advice().remedy,
            GapKind::UnknownVariant { .. } if self.role == Role::Events => {
                "mark the variant `#[serde(skip_serializing)]` in this release and persist it from \
                 the next, or "
            }
            GapKind::UnknownField => {
                "make a new field an `Option` that stays `None` until the next release, keep the \
                 stored name of a renamed one, or "
            }
            _ => "",
        };

        format!(
            "{simplest}accept the change if this release writes no such value yet, or will not be \
             rolled back"
        )
    }
}

fn is_variant_of(gap: &Gap, name: &str) -> bool {
    matches!(&gap.kind, GapKind::UnknownVariant { owner } if owner == name)
}

fn without_offset(error: &str) -> String {
    let (start, rest) = error.split_once(" at position ").unwrap_or((error, ""));
    start.to_owned() + rest.trim_start_matches(|character: char| character.is_ascii_digit())
}
