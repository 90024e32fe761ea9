//! [`Release`]: the description of the code under test, with the functions that read its data.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use greenroom::codec::Stored;
use greenroom::codec::reflection::{self, Embedded, MessageType, StoredType};
use greenroom_durable::release::Retired;
use greenroom_durable::saga::reflection::StoredDefinition;

use super::description::{Component, Description, Role, SEPARATOR, short_name, without_case};
use super::finding::Advice;
use super::histories::Histories;
use super::place::{Prober, UUID, run_user_code};
use super::tracer::{self, Tracer};
use super::{cbor, samples};
use crate::stored_types::{EntityTypes, KeyType, Registered, Replay};

/// A key is stored as text, so its type is described by which of these it accepts.
const KEYS: [(&str, &str); 8] = [
    ("text", "abc"),
    ("7 bits", "127"),
    ("15 bits", "32767"),
    ("31 bits", "2147483647"),
    ("63 bits", "9223372036854775807"),
    ("64 bits", "18446744073709551615"),
    ("negative", "-1"),
    ("UUID", UUID),
];

#[derive(Default)]
pub(super) struct Release {
    pub(super) description: Description,
    pub(super) prober: Prober,
    pub(super) tracer: Tracer,
    /// By the name of the component.
    pub(super) code: BTreeMap<String, Code>,
    /// The names of the components that may be missing.
    pub(super) retired: BTreeSet<String>,
    /// The types that need samples.
    pub(super) undescribed: Vec<String>,
    /// What the test could not check. Each text continues "the schema test".
    pub(super) unchecked: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Code {
    /// By the role of the record.
    pub(super) readers: BTreeMap<String, StoredType>,
    pub(super) replay: Option<Replay>,
    pub(super) can_rebuild: bool,
    /// Their names are [`without_case`].
    pub(super) retired_handlers: BTreeSet<String>,
}

impl Code {
    /// Returns whether a record of `role` is rebuilt from the events instead of being migrated.
    pub(super) fn rebuilds(&self, role: Role) -> bool {
        role == Role::State && self.can_rebuild
    }

    /// Returns how to change the type of a record of `role`.
    pub(super) fn advice(&self, role: Role) -> Advice {
        if self.rebuilds(role) {
            Advice::rebuild()
        } else {
            Advice::migration(role)
        }
    }
}

impl Release {
    pub(super) fn new(
        prober: Prober,
        mut components: Vec<(String, Registered)>,
        messages: &[MessageType],
    ) -> Self {
        let mut release = Self {
            prober,
            ..Self::default()
        };

        // The names of types must not depend on the order in which the components start.
        components.sort_by(|(first, _), (second, _)| first.cmp(second));
        for (name, component) in components {
            release.add(&name, component);
        }

        for message in messages {
            release.add_message(message);
        }

        release.description.types = take(&mut release.tracer.types);
        release.unchecked = take(&mut release.tracer.unchecked);
        if release.undescribed.is_empty() {
            release.run_samples();
        }

        release
    }

    fn component(&mut self, name: &str) -> &mut Component {
        // The comparison expects an entry in `code` for each component.
        self.code(name);
        self.description
            .components
            .entry(name.to_owned())
            .or_default()
    }

    fn code(&mut self, name: &str) -> &mut Code {
        self.code.entry(name.to_owned()).or_default()
    }

    fn add(&mut self, name: &str, component: Registered) {
        match component {
            Registered::Entity(types) => self.add_entity(&format!("entity {name}"), *types),
            Registered::Sharded(key) => self.add_key(&format!("sharded {name}"), key),
            Registered::Sagas(definitions) => self.add_sagas(&format!("sagas {name}"), definitions),
            Registered::Choreography(definitions) => {
                self.add_sagas(&format!("choreography {name}"), definitions)
            }
            Registered::Log(records) => {
                for (role, root) in records {
                    self.add_record(&format!("log {name}"), role, root);
                }
            }
            Registered::Projection => {
                self.component(&format!("projection {name}"));
            }
            Registered::Retired(retired) => self.retire(retired),
        }
    }

    fn retire(&mut self, retired: Retired) {
        match retired {
            Retired::Entities(name) => {
                self.retired.insert(format!("entity {name}"));
                self.retired.insert(format!("projection {name}"));
            }
            Retired::Sagas(name) => {
                self.retired.insert(format!("sagas {name}"));
            }
            Retired::Handler { entity_type, name } => {
                let code = self.code(&format!("entity {entity_type}"));
                code.retired_handlers.insert(without_case(name));
            }
            _ => {}
        }
    }

    fn add_record(&mut self, component: &str, role: &str, root: StoredType) {
        match self.tracer.trace(&self.prober, &root) {
            Ok(record) => {
                let records = &mut self.component(component).records;
                records.insert(role.to_owned(), record);
            }
            Err(cause) => self
                .undescribed
                .push(format!("{component}, {role}: {cause}")),
        }

        self.code(component).readers.insert(role.to_owned(), root);
        for (path, embedded) in take(&mut self.tracer.embedded) {
            let root = match embedded {
                Embedded::Reply(reply) => reply(),
                // The messages of a stream have the same name for all types of items.
                Embedded::Actor(message) if message().name.starts_with("greenroom/") => {
                    message().body
                }
                Embedded::Actor(message) => {
                    let message = message();
                    let facts = &mut self.component(component).facts;
                    facts.insert(format!("reference {role}{path}"), message.name.clone());
                    self.add_message(&message);
                    continue;
                }
            };

            self.add_record(component, &format!("{role}{path}"), root);
        }
    }

    fn add_key(&mut self, component: &str, key: KeyType) {
        let mut parts = vec![short_name(key.name)];
        for (label, text) in KEYS {
            if run_user_code(|| Ok((key.is_key)(text))) == Ok(true) {
                parts.push(label.to_owned());
            }
        }

        // A type that accepts all of these is taken to accept any text.
        if parts.len() > KEYS.len() {
            parts.splice(1.., ["any text".to_owned()]);
        }

        self.component(component)
            .facts
            .insert("key".to_owned(), parts.join(SEPARATOR));
    }

    /// Records for all later releases that the entities `name` can lack some of their events.
    pub(super) fn forbid_rebuild(&mut self, name: &str) {
        self.code(name).can_rebuild = false;
        let facts = &mut self.component(name).facts;
        facts.insert("history".to_owned(), "incomplete".to_owned());
    }

    fn add_entity(&mut self, name: &str, entity: EntityTypes) {
        self.add_key(name, entity.key);
        self.add_record(name, "state", entity.state);

        if entity.has_events {
            self.add_record(name, "events", entity.events);
            let code = self.code(name);
            code.replay = Some(entity.replay);
            code.can_rebuild = true;

            if !entity.keeps_events {
                self.forbid_rebuild(name);
            }
        }

        let command_version = entity.commands.version;
        let version = entity.reply_version;
        let migrate = entity.migrate_reply;
        self.add_record(name, "commands", entity.commands);

        let commands = match self.description.components[name].records.get("commands") {
            Some(record) => samples::of_record(&self.tracer.types, record),
            None => Vec::new(),
        };

        for (variant, reply) in entity.replies.by_variant {
            // The migration of a reply takes the command that it answers.
            let sample = commands
                .iter()
                .find(|sample| cbor::variant_of(&sample.value) == Some(variant));
            let command =
                reflection::record(command_version, sample.map_or(&[], |sample| &sample.value));

            let decode = reply.read;
            let read = Arc::new(move |record: &[u8]| match Stored::parse(record)? {
                stored if stored.version() == version => decode(record),
                stored => decode(migrate(&command, stored)?.as_deref().unwrap_or(record)),
            });

            let is_task = entity
                .tasks
                .iter()
                .any(|task| without_case(task.name) == without_case(variant));
            let role = format!("{} {variant}", if is_task { "task" } else { "reply" });

            let root = StoredType {
                version,
                read,
                ..reply
            };
            self.add_record(name, &role, root);
        }
    }

    fn add_sagas(&mut self, sagas: &str, definitions: Vec<StoredDefinition>) {
        for (index, definition) in definitions.into_iter().enumerate() {
            let mut steps = BTreeMap::new();
            for (number, step) in (1..).zip(&definition.steps) {
                let description = format!("{}: {}", step.name, step.description);
                steps.insert(format!("step {number:02}"), description);
            }

            let checksum = crc32c::crc32c(&cbor::item(&steps));
            let name = format!("{sagas}/{} {checksum:08x}", definition.name);
            if index == 0 {
                self.component(sagas)
                    .facts
                    .insert("current".to_owned(), name.clone());
                // A start that an entity has stored gets whichever definition is then current.
                self.add_record(sagas, "input", definition.input.clone());
            } else if self.description.components.contains_key(&name) {
                continue;
            }

            self.component(&name).facts = steps;
            self.add_record(&name, "input", definition.input);

            for step in definition.steps {
                let role = if step.is_wait { "signal" } else { "result" };
                if let Some(root) = step.value_type {
                    self.add_record(&name, &format!("{role} {}", step.name), root);
                }
            }
        }
    }

    fn add_message(&mut self, message: &MessageType) {
        let name = format!("remote {}", message.name);
        if self.description.components.contains_key(&name) {
            return;
        }

        self.component(&name);
        self.add_record(&name, "message", message.body.clone());

        for (verb, others) in [("accepts", &message.accepted), ("sends", &message.sent)] {
            for other in others.iter().map(|message_type| message_type()) {
                self.component(&name)
                    .facts
                    .insert(format!("{verb} {}", other.name), String::new());
                self.add_message(&other);
            }
        }
    }

    /// Adds what only whole values show.
    fn run_samples(&mut self) {
        let types = &mut self.description.types;
        for (name, component) in &mut self.description.components {
            let code = &self.code[name];
            for (role, record) in &mut component.records {
                if let Err(cause) = tracer::verify(&self.prober, &code.readers[role], record, types)
                {
                    self.undescribed.push(format!("{name}, {role}: {cause}"));
                }
            }

            if let Some(replay) = code.replay
                && let Some(events) = component.records.get("events")
            {
                let histories = Histories::new(types, events);
                component.facts.extend(histories.record(replay));

                let reader = &code.readers["events"];
                let is_accepted =
                    |event: &[u8]| self.prober.read(reader, reader.version, event).is_ok();
                for paths in histories.indistinct(&is_accepted) {
                    self.unchecked.insert(format!(
                        "cannot tell which of `{}` the `apply` of {name} uses; add a second sample \
                         of their type",
                        paths.join("` and `")
                    ));
                }
            }
        }
    }
}
