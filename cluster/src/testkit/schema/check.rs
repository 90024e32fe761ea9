//! [`Schema`]: the entry point of the schema test.

use std::any::type_name;
use std::collections::BTreeSet;
use std::fmt::{self, Debug, Display};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::{env, fs};

use greenroom::codec;
use greenroom::codec::reflection::{MessageType, StoredType};
use greenroom::remote::RemoteMessage;
use greenroom_sim::without_panic_output;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::comparison::compare;
use super::description::Description;
use super::file;
use super::place::{Prober, UserSamples};
use super::release::Release;
use crate::cluster::Cluster;
use crate::testkit::simulation::{Application, Runner, Simulation};

const MODE: &str = "GREENROOM_GOLDEN";

/// A test that fails if the code is incompatible with the data of the previous release, or the
/// reverse. It compares the application's types with a file that you check in.
///
/// It covers the durable entities, projections, sagas, choreographies, logs and sharded actors that
/// the setup function starts, and the remote messages that it publishes or shares. The rules are
/// those of the [codec]. A state with events also needs a higher `STATE_VERSION` if it gains a
/// field, or if `apply` computes another state from the same events.
///
/// ```no_run
/// use greenroom::prelude::*;
/// use greenroom::testkit::Schema;
///
/// # struct Cart;
/// # #[entity(name = "carts", state = u32)]
/// # impl Cart { #[message] fn add(&self) {} }
/// let setup = async |cluster: Cluster| cluster.durable(|_| Cart).await;
/// Schema::new("schema.toml", setup).check();
/// ```
///
/// | `GREENROOM_GOLDEN` | A compatible change | An incompatible change |
/// | --- | --- | --- |
/// | Not set | Passes, and prints that the file is out of date | Fails |
/// | `exact`, for CI | Fails | Fails |
/// | `write`, which also creates the file | Is recorded | Fails |
/// | `accept-…`, as a failure prints it | Like not set | Is recorded, if it is that failure's |
///
/// # Limits
///
/// - The file stands for the deployed release. If you record two changes and deploy them together,
///   a rollback is checked only to the state between them.
/// - A new handler, a new `Option` field and a wider integer pass. An older release fails on them
///   once they are used.
/// - `apply` and migrations run on small generated values, so a change that only affects others is
///   missed. So is a change of meaning, or of the text of your own key type, and one from a list
///   to a set, which drops duplicates.
/// - In a type with samples, the test does not look into a field that is unset in all of them.
/// - The result of a saga step on an entity is checked only as that entity's reply.
/// - CRDTs, caches, Paxos registers, transactions and custom snapshots of logs are not covered.
///
/// The test passes with a warning that names the place if it cannot check:
///
/// - In a type with samples: a variant that needs a sample of its own, and the variants of an enum
///   that is `untagged` or in such an enum, has `#[serde(other)]`, or has dozens of variants.
/// - Which of two fields `apply` uses, if it knows only one value of their type.
/// - Whether the recorded migration reads an optional field of a raised version, or a part of it
///   that is recursive, needs samples, or is an enum with `other` or dozens of variants.
#[must_use = "nothing is compared until `check` is called"]
#[doc(alias = "Golden")]
pub struct Schema {
    path: PathBuf,
    runner: Runner,
    prober: Prober,
    messages: Vec<MessageType>,
}

impl Schema {
    /// Creates a test for the file at `path`, which is relative to the root of the package. `setup`
    /// is the function that [`Simulation::new`] takes. It runs on one simulated node.
    pub fn new<T: 'static, E: Display>(
        path: impl Into<PathBuf>,
        setup: impl AsyncFn(Cluster) -> Result<T, E> + 'static,
    ) -> Self {
        Self {
            path: path.into(),
            runner: Simulation::new(1, setup).runner,
            prober: Prober::default(),
            messages: Vec::new(),
        }
    }

    /// Describes the type `T` by `value` and its other samples, wherever it occurs.
    ///
    /// The test asks for this if it cannot look into a type: one with serde's `tag`, `untagged` or
    /// `flatten`, a `serde_json::Value`, or one that rejects the generated values. Give a sample of
    /// each variant, with all fields set, and with the same values in every run. The test
    /// derives further values, such as those with `None` or another variant of a plain enum.
    ///
    /// # Panics
    ///
    /// Panics if `value` cannot be encoded, as with an `ActorRef` or a `Reply` in it.
    #[track_caller]
    pub fn sample<T: Serialize + DeserializeOwned>(mut self, value: &T) -> Self {
        let sample = codec::canonical(value).expect("a sample must be serializable");

        let entry = self.prober.samples.entry(type_name::<T>());
        let samples = entry.or_insert_with(|| UserSamples {
            stored: StoredType::of::<T>(),
            values: BTreeSet::new(),
        });
        samples.values.insert(sample);

        self
    }

    /// Adds the remote message type `M`, if the setup function does not publish or share it.
    pub fn message<M: RemoteMessage>(mut self) -> Self {
        self.messages.push(MessageType::of::<M>());
        self
    }

    /// Runs the test. It creates its own runtime, so call it from a plain `#[test]`.
    ///
    /// # Panics
    ///
    /// Panics with each incompatible change, the data that it breaks and its remedy. Also panics if
    /// the setup function fails, a type needs a [sample](Self::sample), or the file is unreadable.
    #[track_caller]
    pub fn check(self) {
        match self.run(&env::var(MODE).unwrap_or_default()) {
            // The test harness would hide `eprint!` in a test that passes.
            Ok(warnings) => {
                let _ = io::stderr().write_all(warnings.as_bytes());
            }
            Err(report) => panic!("{report}"),
        }
    }
}

/// Runs a [`Schema`] check without the environment, to test the check itself.
pub trait SchemaExt {
    /// Like `check`, with `mode` as the value of the environment variable. Returns the warnings.
    ///
    /// # Errors
    ///
    /// Returns the report of a failed check.
    fn run(self, mode: &str) -> Result<String, String>;
}

#[doc(hidden)]
impl SchemaExt for Schema {
    fn run(self, mode: &str) -> Result<String, String> {
        let Application {
            components,
            mut messages,
        } = self.runner.application()?;
        messages.extend(self.messages);

        let mut release = without_panic_output(|| Release::new(self.prober, components, &messages));
        if !release.undescribed.is_empty() {
            return Err(format!(
                "cannot describe these types:\n  {}\nSuch a type validates its input, takes any \
                 value, or uses serde's `tag`, `untagged` or `flatten`. Add `.sample(&value)` to \
                 the test for each of its variants, with all fields set",
                release.undescribed.join("\n  ")
            ));
        }

        let mut warnings = check_file(&self.path, mode, &mut release)?;
        for unchecked in &release.unchecked {
            warnings += &format!("warning: the schema test {unchecked}\n");
        }

        Ok(warnings)
    }
}

fn check_file(path: &Path, mode: &str, release: &mut Release) -> Result<String, String> {
    let recorded = read(path, mode)?;
    let name = path.display();
    let findings = without_panic_output(|| compare(&recorded, release));
    let report = findings
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("\n");
    let text = file::print(&release.description);

    // It accepts only what the user has seen, so it is of no use in a script.
    let checksum = crc32c::crc32c((file::print(&recorded) + &text).as_bytes());
    let accept = format!("accept-{checksum:08x}");
    if !findings.is_empty() && mode != accept {
        return Err(format!(
            "this release is incompatible with the one in {name}:\n\n{report}\nIf no such data \
             exists, or a remedy says so, accept all these changes by running this test with \
             {MODE}={accept}"
        ));
    }

    if mode == "write" || mode == accept {
        write(path, &text).map_err(|error| format!("cannot write {name}: {error}"))?;
    } else if recorded != release.description {
        let outdated = format!(
            "{name} is out of date. The changes are compatible, but what they add is unprotected \
             until you run this test with {MODE}=write. Use a new handler or `Option` field only \
             once all nodes have it"
        );

        return if mode == "exact" {
            Err(outdated)
        } else {
            Ok(format!("warning: {outdated}\n"))
        };
    }

    Ok(String::new())
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::write(path, text)
}

fn read(path: &Path, mode: &str) -> Result<Description, String> {
    let name = path.display();
    match fs::read_to_string(path) {
        Ok(text) => file::parse(&text).map_err(|error| {
            format!("cannot parse {name}; restore that of the deployed release: {error}")
        }),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(format!("cannot read {name}: {error}"))
        }
        Err(_) if mode == "write" => Ok(Description::default()),
        Err(_) => Err(format!(
            "{name} does not exist; create it by running this test with {MODE}=write"
        )),
    }
}

impl Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schema")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}
