//! Compares the components of a [`Release`] with the recorded ones.

use std::collections::BTreeSet;

use serde_reflection::Format;

use super::description::{Component, Definition, Description, Record, Role};
use super::file::flags;
use super::finding::Direction::{self, Rollback, Upgrade};
use super::finding::{Advice, Finding};
use super::histories::Histories;
use super::record_check::RecordCheck;
use super::release::Release;

/// Returns the incompatible changes. Adds the samples of earlier versions to `release`, because
/// such records stay in the store, and later releases must still migrate them.
pub(super) fn compare(recorded: &Description, release: &mut Release) -> Vec<Finding> {
    for (name, old) in &recorded.components {
        let is_incomplete =
            old.facts.contains_key("history") || !old.records.contains_key("events");
        let has_events = release
            .code
            .get(name)
            .is_some_and(|code| code.replay.is_some());
        if is_incomplete && has_events {
            release.forbid_rebuild(name);
        }
    }

    let mut comparison = Comparison {
        recorded,
        release,
        findings: Vec::new(),
        migrated: Vec::new(),
        unchecked: BTreeSet::new(),
    };

    let components = &release.description.components;
    for (name, old) in &recorded.components {
        match components.get(name) {
            Some(new) => {
                comparison.records(name, old, new);
                comparison.facts(name, old, new);
            }
            None => comparison.missing(name, old),
        }
    }

    for (name, new) in components {
        if !recorded.components.contains_key(name) {
            comparison.added(name, new);
        }
    }

    let Comparison {
        mut findings,
        migrated,
        unchecked,
        ..
    } = comparison;
    release.unchecked.extend(unchecked);

    for earlier in migrated {
        let Description { components, types } = &mut release.description;
        let role = format!("v{} {}", earlier.version, earlier.role);
        let label = format!("of {} {role}", earlier.component);
        let name = types.add(&label, Definition::Sampled(earlier.samples.into()));

        let records = &mut components.entry(earlier.component).or_default().records;
        records.insert(role, Record::new(Format::TypeName(name), earlier.version));
    }

    findings.sort_by_key(|finding| finding.direction);
    findings
}

struct Comparison<'a> {
    recorded: &'a Description,
    release: &'a Release,
    findings: Vec<Finding>,
    migrated: Vec<Migrated>,
    unchecked: BTreeSet<String>,
}

struct Migrated {
    component: String,
    role: String,
    version: u32,
    samples: BTreeSet<Vec<u8>>,
}

impl Comparison<'_> {
    fn report(&mut self, direction: Direction, subject: &str, change: String, advice: Advice) {
        self.findings.push(Finding {
            subject: subject.to_owned(),
            change,
            direction,
            advice,
        });
    }

    fn missing(&mut self, name: &str, old: &Component) {
        let parent = name.split('/').next().unwrap_or(name);
        let components = &self.release.description.components;
        if steps(old).is_empty() {
            if !self.release.retired.contains(parent) {
                let change = "it was renamed or removed".to_owned();
                self.report(Upgrade, name, change, Advice::missing(name));
            }
        } else if let Some(sagas) = components.get(parent)
            && let Some(current) = sagas.facts.get("current")
        {
            let change = format!(
                "this definition is gone; it had the steps [{}], and {current} has [{}]",
                steps(old),
                steps(&components[current])
            );

            let remedy = "keep it with `with_previous_version`, or the name of a renamed step with \
                          `stored_as`; accept the change once all its sagas have finished";
            let advice = Advice::new("its unfinished sagas", remedy);
            self.report(Upgrade, name, change, advice);
        }
    }

    /// Checks that a new version of a message can still be sent to the recorded release.
    fn added(&mut self, name: &str, new: &Component) {
        let recorded = |verb| {
            new.facts
                .keys()
                .filter_map(|fact| fact.strip_prefix(verb))
                .find(|message| {
                    let component = format!("remote {message}");
                    self.recorded.components.contains_key(&component)
                })
        };

        if let Some(old) = recorded("accepts ")
            && recorded("sends ").is_none()
        {
            let change = format!("it cannot be sent as {old}");
            let remedy = "declare the old type in `downgrade_to`";
            let advice = Advice::new("messages from new nodes", remedy);
            self.report(Rollback, name, change, advice);
        }
    }

    fn records(&mut self, component: &str, old: &Component, new: &Component) {
        let release = self.release;
        let mut is_state_or_event_broken = false;

        for (key, record) in &old.records {
            let earlier = key.strip_prefix(&format!("v{} ", record.version));
            let role = earlier.unwrap_or(key);
            let Some(current) = new.records.get(role) else {
                self.missing_record(component, role, new);
                continue;
            };

            let check = RecordCheck {
                release,
                code: &release.code[component],
                component,
                name: role,
                role: Role::of(role),
                old_types: &self.recorded.types,
                old: record,
                new: current,
            };

            let mut samples = BTreeSet::new();
            if let Some(finding) = check.upgrade(&mut samples) {
                is_state_or_event_broken |= matches!(check.role, Role::State | Role::Events);
                self.findings.push(finding);
            } else if earlier.is_none() {
                self.findings.extend(check.rollback(&mut self.unchecked));
            }

            if !samples.is_empty() {
                self.migrated.push(Migrated {
                    component: component.to_owned(),
                    role: role.to_owned(),
                    version: record.version,
                    samples,
                });
            }
        }

        // Another type of state or an unreadable event would be reported twice.
        if !is_state_or_event_broken {
            self.apply(component, old, new);
            self.outdated_migration(component, old, new);
        }
    }

    /// Reports snapshots that would escape a rebuild, because an earlier release migrates them.
    fn outdated_migration(&mut self, name: &str, old: &Component, new: &Component) {
        let states = self.migrated.iter().filter(|migrated| {
            migrated.component == name && Role::of(&migrated.role) == Role::State
        });
        if let Some(migrated) = states.map(|state| state.version).max()
            && Some(migrated) < state_version(old)
            && state_version(old) < state_version(new)
        {
            let change = format!("version {migrated} is migrated, but a later one is rebuilt");
            let remedy = "remove that version from `migrate_state`, so that it is rebuilt too";
            let advice = Advice::new("the snapshots of entities that have long been idle", remedy);
            self.report(Upgrade, name, change, advice);
        }
    }

    fn missing_record(&mut self, component: &str, role: &str, new: &Component) {
        let (change, affected) = match role.split_once(' ') {
            Some(("reply" | "task", method)) => {
                // The check of the commands reports a method that is gone.
                let has_record = |kind| new.records.contains_key(&format!("{kind} {method}"));
                if !has_record("reply") && !has_record("task") {
                    return;
                }

                let change = format!("`{method}` has changed between `#[message]` and `#[task]`");
                (change, Role::Commands)
            }
            _ => (format!("it no longer has `{role}`"), Role::of(role)),
        };

        let advice = Advice::new(
            Advice::migration(affected).data,
            "restore it, and add the new form under another name",
        );
        self.report(Upgrade, component, change, advice);
    }

    fn apply(&mut self, name: &str, old: &Component, new: &Component) {
        let code = &self.release.code[name];
        let Some(replay) = code.replay else {
            return;
        };

        let Some(events) = old.records.get("events") else {
            let advice = Advice::new(
                "all changes since the last snapshot",
                "accept the change, and do not roll back",
            );
            self.report(Rollback, name, "it now has events".to_owned(), advice);
            return;
        };

        if state_version(old) != state_version(new) {
            return;
        }

        let histories = Histories::new(&self.recorded.types, events);
        if let Some(change) = histories.difference(replay, &old.facts) {
            self.report(Upgrade, name, change, code.advice(Role::State));
        }
    }

    fn facts(&mut self, name: &str, old: &Component, new: &Component) {
        for (fact, before) in &old.facts {
            let Some(now) = new.facts.get(fact).filter(|now| *now != before) else {
                continue;
            };

            let components = &self.release.description.components;
            if fact == "key" {
                self.key(name, before, now);
            } else if fact.starts_with("reference") {
                let change = format!("the {fact} was for {before} and is now for {now}");
                self.report(Upgrade, name, change, Advice::migration(Role::Message));
            } else if fact == "current" && !self.recorded.components.contains_key(now) {
                let change = format!(
                    "the recorded release lacks the definition with the steps [{}]",
                    steps(&components[now])
                );

                let remedy = "first deploy `old.with_previous_version(new)`, and swap the two in \
                              the next release; or accept the change, and do not roll back";
                let advice = Advice::new("the sagas that this release starts", remedy);
                self.report(Rollback, name, change, advice);
            }
        }
    }

    fn key(&mut self, name: &str, before: &str, now: &str) {
        let old = flags(before, "");
        let new = flags(now, "");
        if old == new && !old.is_empty() {
            return;
        }

        let accepts_old_keys = new.contains("any text") || (!old.is_empty() && old.is_subset(&new));
        let direction = if accepts_old_keys { Rollback } else { Upgrade };

        let remedy =
            "restore the type, or accept the change if both write the same text for each key";
        let advice = Advice::new(
            "the entities whose key only one of the types can parse",
            remedy,
        );
        let change = format!("the key was `{before}` and is now `{now}`");
        self.report(direction, name, change, advice);
    }
}

fn state_version(entity: &Component) -> Option<u32> {
    entity.records.get("state").map(|record| record.version)
}

fn steps(definition: &Component) -> String {
    let steps: Vec<_> = definition
        .facts
        .iter()
        .filter(|(name, _)| name.starts_with("step"))
        .map(|(_, step)| step.as_str())
        .collect();
    steps.join(", ")
}
