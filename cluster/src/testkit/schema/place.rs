//! [`Place`]: a position in the values of a type, at which its decoder can be questioned.

use std::collections::{BTreeMap, BTreeSet};

use greenroom::codec::reflection::{self, Embedded, Expectation, StoredType, Wanted};
use greenroom::panic::catch_panic;
use greenroom::remote::DetachedPeer;
use serde_reflection::Format;

use super::cbor::{self, NULL, item};
use super::description::{scalar, short_name};
use super::samples::{SALTS, integer_range, typical_scalar};

pub(super) const UUID: &str = "67e55044-10b1-426f-9247-bb680e5fe0c8";

/// A name that no field or variant has.
pub(super) const UNKNOWN: &str = "?unknown";

/// The number of characters after which the codec cuts the message of a decoder.
const MAX_MESSAGE: usize = 500;

/// A type that parses a string gets the first of these that it accepts.
pub(super) const TEXTS: [&str; 14] = [
    "2.5",
    "2",
    UUID,
    "2020-02-03",
    "04:05:06",
    "2020-02-03T04:05:06",
    "2020-02-03T04:05:06Z",
    "2020-02-03T04:05:06+00:00[UTC]",
    "192.0.2.1",
    "2001:db8::1",
    "192.0.2.1:80",
    "https://example.com/",
    "ann@example.com",
    "1.2.3",
];

/// Runs the decoders of the application, and turns their panics into errors.
#[derive(Default)]
pub(super) struct Prober {
    peer: DetachedPeer,
    /// The user's samples, by the name of their type.
    pub(super) samples: BTreeMap<&'static str, UserSamples>,
}

pub(super) struct UserSamples {
    pub(super) stored: StoredType,
    pub(super) values: BTreeSet<Vec<u8>>,
}

pub(super) struct Probed {
    expectation: Expectation,
    embedded: Option<Embedded>,
    /// The decoded value as the type writes it.
    pub(super) output: Result<Vec<u8>, String>,
}

impl Prober {
    pub(super) fn probe(&self, root: &StoredType, input: &[u8]) -> Probed {
        let mut expectation = Expectation::default();
        let mut output = Vec::new();
        let mut result = Ok(());
        let embedded = self.peer.receive(input.len(), &mut || {
            result = run_user_code(|| (root.probe)(input, &mut expectation, &mut output));
        });
        Probed {
            expectation,
            embedded,
            output: result.map(|()| output),
        }
    }

    /// Reads `value` as the application does, as a record of the schema version `version`.
    pub(super) fn read(&self, root: &StoredType, version: u32, value: &[u8]) -> Result<(), String> {
        let record = reflection::record(version, value);
        let mut result = Ok(());
        self.peer.receive(record.len(), &mut || {
            result = run_user_code(|| (root.read)(&record))
        });

        result
    }
}

pub(super) fn run_user_code<T>(
    code: impl FnOnce() -> Result<T, greenroom::codec::CodecError>,
) -> Result<T, String> {
    catch_panic(code)
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

/// Returns whether `error` is that of `Stored::unsupported`.
pub(super) fn is_unsupported(error: &str) -> bool {
    error.contains("no migration from version")
}

/// The variants that a decoder lists when it rejects the variant [`UNKNOWN`].
pub(super) struct VariantList {
    pub(super) names: Vec<String>,
    /// Whether the error had room for all of them.
    pub(super) is_complete: bool,
}

impl VariantList {
    pub(super) fn of(error: &str) -> Option<Self> {
        let message = &error[error.find(&format!("unknown variant `{UNKNOWN}`"))?..];
        let is_complete = message.chars().count() < MAX_MESSAGE;

        // Each name is between backticks, and the first is the unknown one.
        let quoted = message.split('`').skip(3).step_by(2);
        let mut names: Vec<_> = quoted.map(str::to_owned).collect();
        if !is_complete {
            names.pop();
        }

        names.sort();
        Some(Self { names, is_complete })
    }
}

/// A type that needs samples.
pub(super) struct Undescribed {
    pub(super) type_name: &'static str,
    pub(super) path: String,
}

/// What a place holds, unless it consists of further places.
pub(super) enum Leaf {
    Scalar(Format),
    Sampled(BTreeSet<Vec<u8>>),
}

#[derive(Clone)]
pub(super) struct Place<'a> {
    pub(super) prober: &'a Prober,
    root: &'a StoredType,
    /// The input up to here. Its collections announce one more item than they get, so the decoder
    /// asks for more if it has accepted a value.
    prefix: Vec<u8>,
    pub(super) path: String,
    /// The innermost type at or around this place of which a user can give a sample.
    pub(super) type_name: &'static str,
    /// Whether that type is at this place.
    is_declared: bool,
    pub(super) expectation: Expectation,
    pub(super) embedded: Option<Embedded>,
}

impl<'a> Place<'a> {
    pub(super) fn root(prober: &'a Prober, root: &'a StoredType) -> Self {
        let probed = prober.probe(root, &[]);
        Self {
            prober,
            root,
            prefix: Vec::new(),
            path: String::new(),
            type_name: without_pointer(root.name),
            is_declared: true,
            expectation: probed.expectation,
            embedded: probed.embedded,
        }
    }

    fn enter(&self, step: &str, input: &[u8], declared: Option<&'static str>) -> Self {
        let prefix = [&self.prefix, input].concat();
        let probed = self.prober.probe(self.root, &prefix);

        let is_generated = |name: &str| {
            name.starts_with("serde::")
                || name.starts_with("serde_core::")
                || short_name(name).starts_with("__")
        };
        let declared = declared
            .or(probed.expectation.declared)
            .filter(|name| !is_generated(name));

        Self {
            prefix,
            path: format!("{}{step}", self.path),
            type_name: declared.map_or(self.type_name, without_pointer),
            is_declared: declared.is_some(),
            expectation: probed.expectation,
            embedded: probed.embedded,
            ..*self
        }
    }

    pub(super) fn some(&self, option: &'static str) -> Self {
        self.enter("", cbor::SOME, argument_of("core::option::Option<", option))
    }

    /// Returns the element after the `earlier` ones, in an array of `len` elements.
    pub(super) fn element(&self, len: usize, earlier: &[Vec<u8>]) -> Self {
        let step = format!("[{}]", earlier.len());
        self.enter(&step, &[cbor::array(len), earlier.concat()].concat(), None)
    }

    /// Returns the value of `key` in a map, or with an empty `key`, the key.
    pub(super) fn entry(&self, key: &[u8]) -> Self {
        self.enter("[]", &[&cbor::map(2), key].concat(), None)
    }

    pub(super) fn field(&self, name: &str) -> Self {
        let input = [cbor::map(2), item(name)].concat();
        self.enter(&format!(".{name}"), &input, None)
    }

    /// Returns the content of the variant `name`, if it has any.
    pub(super) fn variant(&self, name: &str) -> Option<Self> {
        let input = [cbor::map(1), item(name)].concat();
        let content = self.enter(&format!(".{name}"), &input, None);

        match content.expectation.wanted {
            Some(Wanted::UnitVariant) => None,
            _ => Some(content),
        }
    }

    /// Returns the error with which the decoder rejects `input` here.
    pub(super) fn rejection(&self, input: &[u8]) -> Option<String> {
        let input = [&self.prefix, input].concat();
        let probed = self.prober.probe(self.root, &input);
        let error = probed.output.err()?;

        // A decoder that asks for more, or a value that only fails to encode, has accepted `input`.
        let is_accepted = probed.expectation.wanted.is_some() || error.starts_with("cannot encode");
        if is_accepted { None } else { Some(error) }
    }

    pub(super) fn accepts(&self, value: &[u8]) -> bool {
        self.rejection(value).is_none()
    }

    pub(super) fn undescribed(&self) -> Undescribed {
        Undescribed {
            type_name: self.type_name,
            path: self.path.clone(),
        }
    }

    pub(super) fn user_samples(&self) -> Option<&'a UserSamples> {
        if !self.is_declared {
            return None;
        }
        self.prober.samples.get(self.type_name)
    }

    pub(super) fn leaf(&self) -> Result<Option<Leaf>, Undescribed> {
        let values = match (self.embedded, self.user_samples(), self.expectation.wanted) {
            (Some(Embedded::Reply(_)), ..) => [vec![NULL]].into(),
            (Some(Embedded::Actor(_)), ..) => [self.prober.peer.actor_ref.clone()].into(),
            (_, Some(samples), _) => samples.values.clone(),
            (.., Some(Wanted::Scalar(method))) => {
                let name = method.trim_start_matches("deserialize_");
                let format = scalar(if name == "str" { "string" } else { name });
                let format = format.ok_or_else(|| self.undescribed())?;
                if (0..SALTS).all(|salt| self.accepts(&typical_scalar(&format, salt))) {
                    return Ok(Some(Leaf::Scalar(format)));
                }

                match integer_range(&format) {
                    Some(_) => (0..=u8::MAX)
                        .map(item)
                        .filter(|number| self.accepts(number))
                        .collect(),
                    None => self.accepted_text(),
                }
            }
            // They also read numbers, but write only strings.
            (.., Some(Wanted::Any(name))) if name.ends_with("Decimal") => self.accepted_text(),
            (.., Some(Wanted::Any(_)) | None) => BTreeSet::new(),
            _ => return Ok(None),
        };

        if values.is_empty() {
            return Err(self.undescribed());
        }

        Ok(Some(Leaf::Sampled(values)))
    }

    fn accepted_text(&self) -> BTreeSet<Vec<u8>> {
        TEXTS
            .into_iter()
            .map(item)
            .find(|text| self.accepts(text))
            .into_iter()
            .collect()
    }

    /// Returns a small value that is accepted here, and contains none of the `enclosing` types.
    pub(super) fn value(&self, enclosing: &[&'static str]) -> Result<Vec<u8>, Undescribed> {
        let container = self.expectation.container;
        if container.is_some_and(|container| enclosing.contains(&container)) {
            return Err(self.undescribed());
        }

        let enclosing = &[enclosing, container.as_slice()].concat();
        let value = match (self.leaf()?, self.expectation.wanted) {
            (Some(Leaf::Scalar(format)), _) => typical_scalar(&format, 0),
            (Some(Leaf::Sampled(mut values)), _) => values.pop_last().unwrap_or_default(),
            (_, Some(Wanted::Seq)) if self.accepts(&cbor::array(0)) => cbor::array(0),
            (_, Some(Wanted::Seq)) => {
                [cbor::array(1), self.element(2, &[]).value(enclosing)?].concat()
            }
            (_, Some(Wanted::Map)) => self.entry(&[]).leaf().map(|_| cbor::map(0))?,
            (_, Some(Wanted::Tuple(len))) => {
                [cbor::array(len), self.elements(len, enclosing)?.concat()].concat()
            }
            (_, Some(Wanted::Struct(names))) => {
                let fields = self.field_values(names, enclosing)?;
                let fields = fields.iter().filter(|field| field.alias_of.is_none());
                cbor::fields(fields.map(|field| (field.name, &*field.value)))
            }
            (_, Some(Wanted::Enum(names))) => self.variant_value(names, enclosing)?,
            _ => vec![NULL],
        };

        if self.accepts(&value) {
            Ok(value)
        } else {
            Err(self.undescribed())
        }
    }

    fn variant_value(
        &self,
        names: &[&str],
        enclosing: &[&'static str],
    ) -> Result<Vec<u8>, Undescribed> {
        let mut failure = self.undescribed();
        for name in names {
            match self.variant(name).map(|place| place.value(enclosing)) {
                None => return Ok(item(name)),
                Some(Ok(content)) => return Ok(cbor::fields([(*name, &*content)])),
                Some(Err(cause)) => failure = cause,
            }
        }

        Err(failure)
    }

    pub(super) fn elements(
        &self,
        len: usize,
        enclosing: &[&'static str],
    ) -> Result<Vec<Vec<u8>>, Undescribed> {
        let mut values = Vec::new();
        for _ in 0..len {
            values.push(self.element(len, &values).value(enclosing)?);
        }
        Ok(values)
    }

    pub(super) fn field_values(
        &self,
        names: &[&'static str],
        enclosing: &[&'static str],
    ) -> Result<Vec<FieldValue>, Undescribed> {
        let mut fields = Vec::new();
        for &name in names {
            let place = self.field(name);
            let value = place.value(enclosing)?;

            // Only the error about a repeated field tells its name from its aliases.
            let error = place
                .rejection(&[&*value, &item(name)].concat())
                .unwrap_or_default();
            let mut others = names.iter().copied().filter(|other| *other != name);
            let alias_of =
                others.find(|other| error.ends_with(&format!("duplicate field `{other}`")));

            fields.push(FieldValue {
                name,
                value,
                alias_of,
            });
        }

        Ok(fields)
    }
}

pub(super) struct FieldValue {
    pub(super) name: &'static str,
    pub(super) value: Vec<u8>,
    pub(super) alias_of: Option<&'static str>,
}

fn argument_of(prefix: &str, type_name: &'static str) -> Option<&'static str> {
    type_name.strip_prefix(prefix)?.strip_suffix('>')
}

fn without_pointer(type_name: &'static str) -> &'static str {
    ["alloc::boxed::Box<", "alloc::sync::Arc<"]
        .into_iter()
        .find_map(|pointer| argument_of(pointer, type_name))
        .unwrap_or(type_name)
}
