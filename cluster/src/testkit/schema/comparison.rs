//! Compares the components of a [`Release`] with the recorded ones.

use std::collections::BTreeSet;

use serde_reflection::Format;

use super::description::{Component, Definition, Description, Record};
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
        if is_incomplete && release.code.get(name).is_some_and(|it| it.replay.is_some()) {
            release.forbid_rebuild(name);
        }
    }

    let mut comparison = Comparison {
        recorded,
        release,
        findings: Vec::new(),
        migrated: Vec::new(),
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

    for (name, new) in components
        .iter()
        .filter(|component| !recorded.components.contains_key(component.0))
    {
        comparison.added(name, new);
    }

    let Comparison {
        mut findings,
        migrated,
        ..
    } = comparison;

    for it in migrated {
        let Description { components, types } = &mut release.description;
        let role = format!("v{} {}", it.version, it.role);
        let name = types.add(
            &format!("of {} {role}", it.component),
            Definition::Sampled(it.samples),
        );
        let records = &mut components.entry(it.component).or_default().records;
        records.insert(role, Record::new(Format::TypeName(name), it.version));
    }

    findings.sort_by_key(|finding| finding.direction);
    findings
}

struct Comparison<'a> {
    recorded: &'a Description,
    release: &'a Release,
    findings: Vec<Finding>,
    migrated: Vec<Migrated>,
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
                self.report(
                    Upgrade,
                    name,
                    "it was renamed or removed".to_owned(),
                    Advice::missing(name),
                );
            }
        } else if let Some(current) = components
            .get(parent)
            .and_then(|component| component.facts.get("current"))
        {
            let change = format!(
                "this definition is gone; it had the steps [{}], and {current} has [{}]",
                steps(old),
                steps(&components[current])
            );

            let remedy = "keep it with `with_previous_version`, or the name of a renamed step with \
                          `stored_as`; accept the change once all its sagas have finished";
            self.report(
                Upgrade,
                name,
                change,
                Advice::new("its unfinished sagas", remedy),
            );
        }
    }

    /// Checks that a new version of a message can still be sent to the recorded release.
    fn added(&mut self, name: &str, new: &Component) {
        let recorded = |verb| {
            let mut others = new.facts.keys().filter_map(|it| it.strip_prefix(verb));
            others.find(|it| {
                self.recorded
                    .components
                    .contains_key(&format!("remote {it}"))
            })
        };

        if let (Some(old), None) = (recorded("accepts "), recorded("sends ")) {
            let advice = Advice::new(
                "messages from new nodes",
                "declare the old type in `downgrade_to`",
            );

            self.report(
                Rollback,
                name,
                format!("it cannot be sent as {old}"),
                advice,
            );
        }
    }

    fn records(&mut self, component: &str, old: &Component, new: &Component) {
        let release = self.release;
        let start = self.findings.len();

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
                role,
                old_types: &self.recorded.types,
                old: record,
                new: current,
            };

            let mut samples = BTreeSet::new();
            match check.upgrade(&mut samples) {
                None if earlier.is_none() => self.findings.extend(check.rollback()),
                finding => self.findings.extend(finding),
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
        let is_cause = |it: &Finding| {
            it.direction == Upgrade
                && (it.subject.ends_with(", state") || it.subject.ends_with(", events"))
        };

        if !self.findings[start..].iter().any(is_cause) {
            self.apply(component, old, new);
            self.outdated_migration(component, old, new);
        }
    }

    /// Reports snapshots that would escape a rebuild, because an earlier release migrates them.
    fn outdated_migration(&mut self, name: &str, old: &Component, new: &Component) {
        let states = (self.migrated.iter()).filter(|it| it.component == name && it.role == "state");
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
        let (change, data) = match role.split_once(' ') {
            Some(("reply" | "task", method)) => {
                // The check of the commands reports a method that is gone.
                if !["reply", "task"]
                    .iter()
                    .any(|it| new.records.contains_key(&format!("{it} {method}")))
                {
                    return;
                }

                (
                    format!("`{method}` has changed between `#[message]` and `#[task]`"),
                    "commands",
                )
            }
            _ => (format!("it no longer has `{role}`"), role),
        };

        let advice = Advice::new(
            Advice::migration(data, false).data,
            "restore it, and add the new form under another name",
        );
        self.report(Upgrade, component, change, advice);
    }

    fn apply(&mut self, name: &str, old: &Component, new: &Component) {
        let code = &self.release.code[name];
        if let Some((replay, events)) = code.replay.zip(old.records.get("events"))
            && state_version(old) == state_version(new)
            && let Some(change) =
                Histories::new(&self.recorded.types, events).difference(replay, &old.facts)
        {
            self.report(
                Upgrade,
                name,
                change,
                Advice::migration("state", code.can_rebuild),
            );
        } else if code.replay.is_some() && !old.records.contains_key("events") {
            let advice = Advice::new(
                "all changes since the last snapshot",
                "accept the change, and do not roll back",
            );
            self.report(Rollback, name, "it now has events".to_owned(), advice);
        }
    }

    fn facts(&mut self, name: &str, old: &Component, new: &Component) {
        for (fact, before) in &old.facts {
            let Some(now) = new.facts.get(fact).filter(|fact| *fact != before) else {
                continue;
            };

            let components = &self.release.description.components;
            if fact == "key" {
                self.key(name, before, now);
            } else if fact.starts_with("reference") {
                let change = format!("the {fact} was for {before} and is now for {now}");
                self.report(Upgrade, name, change, Advice::migration("message", false));
            } else if fact == "current" && !self.recorded.components.contains_key(now) {
                let change = format!(
                    "the recorded release lacks the definition with the steps [{}]",
                    steps(&components[now])
                );

                let remedy = "first deploy `old.with_previous_version(new)`, and swap the two in \
                              the next release; or accept the change, and do not roll back";
                self.report(
                    Rollback,
                    name,
                    change,
                    Advice::new("the sagas that this release starts", remedy),
                );
            }
        }
    }

    fn key(&mut self, name: &str, before: &str, now: &str) {
        let old = flags(before, "");
        let new = flags(now, "");
        let direction = if old == new && !old.is_empty() {
            return;
        } else if new.contains("any text") || !old.is_empty() && old.is_subset(&new) {
            Rollback
        } else {
            Upgrade
        };

        let remedy =
            "restore the type, or accept the change if both write the same text for each key";
        let advice = Advice::new(
            "the entities whose key only one of the types can parse",
            remedy,
        );

        self.report(
            direction,
            name,
            format!("the key was `{before}` and is now `{now}`"),
            advice,
        );
    }
}

fn state_version(entity: &Component) -> Option<u32> {
    entity.records.get("state").map(|record| record.version)
}

fn steps(definition: &Component) -> String {
    let steps = definition
        .facts
        .iter()
        .filter(|fact| fact.0.starts_with("step"));
    Vec::from_iter(steps.map(|step| step.1.as_str())).join(", ")
}
