//! Detects fields that were in the input but are missing from the decoded value.
//!
//! Serde ignores unknown fields, so a renamed `Option` would silently read as `None`. Inside `tag`,
//! `untagged` and `flatten` a deserializer cannot even observe that. The value is therefore encoded
//! again, and both encodings are compared by field path. Paths omit array indices, because sets do
//! not keep their order.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use minicbor::Decoder;
use minicbor::data::Type;

use super::{Error, MAX_DEPTH};

const LOST: &str = "the type does not keep this field; restore it, add `#[serde(alias)]`, or raise \
                    the version and migrate";

/// Fails if `input` has a field with a value, and `retained` has neither that field nor an alias.
pub(super) fn check_retained(input: &[u8], retained: &[u8]) -> Result<(), Error> {
    if input == retained {
        return Ok(());
    }
    let mut paths = Paths {
        children: BTreeMap::new(),
        summaries: vec![[None; 2]],
    };
    paths.scan(&mut Decoder::new(input), 0, 0, 0)?;
    paths.scan(&mut Decoder::new(retained), 1, 0, 0)?;
    paths.compare(0)
}

/// Describes the scalars at and below a path, independently of their order.
#[derive(Clone, Copy, Default)]
struct Summary {
    /// Zero if there are none but nulls.
    hash: u64,
    /// How many differ from zero, `false` and the empty string.
    nonzero: u64,
    is_opaque: bool,
}

impl Summary {
    fn of(scalar: &[u8]) -> Self {
        let is_zero = match scalar {
            [0x00 | 0x40 | 0x60 | 0xf4] => true,
            [0xfa | 0xfb, float @ ..] => float.iter().all(|byte| *byte == 0),
            _ => false,
        };
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(scalar);
        Self {
            hash,
            nonzero: u64::from(!is_zero),
            is_opaque: false,
        }
    }

    fn add(&mut self, other: Self) {
        self.hash = self.hash.wrapping_add(other.hash);
        self.nonzero += other.nonzero;
    }
}

/// A trie of the field paths of both encodings. Node 0 is the root.
struct Paths<'a> {
    children: BTreeMap<(usize, &'a str), usize>,
    /// For each node, what the input and the retained value have there.
    summaries: Vec<[Option<Summary>; 2]>,
}

impl<'a> Paths<'a> {
    fn summary(&mut self, node: usize, side: usize) -> &mut Summary {
        self.summaries[node][side].get_or_insert_default()
    }

    fn scan(
        &mut self,
        cbor: &mut Decoder<'a>,
        side: usize,
        node: usize,
        depth: usize,
    ) -> Result<Summary, Error> {
        // A variant with fields is one level for serde and two in CBOR.
        if depth > 2 * MAX_DEPTH + 1 {
            return Err(Error::too_deep());
        }
        let (kind, start, mut total) = (cbor.datatype()?, cbor.position(), Summary::default());
        let (len, is_map) = match kind {
            Type::Map | Type::MapIndef => (cbor.map()?, true),
            Type::Array | Type::ArrayIndef => (cbor.array()?, false),
            _ => {
                cbor.skip()?;
                self.summary(node, side).is_opaque |= kind == Type::Undefined;
                return Ok(match kind {
                    Type::Null => total,
                    _ => Summary::of(&cbor.input()[start..cbor.position()]),
                });
            }
        };
        for _ in 0..len.unwrap_or(u64::MAX) {
            if len.is_none() && cbor.datatype()? == Type::Break {
                cbor.set_position(cbor.position() + 1);
                break;
            }
            let child = if is_map {
                self.read_key(cbor, node)?
            } else {
                node
            };
            let item = self.scan(cbor, side, child, depth + 1)?;
            if is_map {
                self.summary(child, side).add(item);
            }
            total.add(item);
        }
        Ok(total)
    }

    /// Consumes a map key and returns its node. Keys that are not strings share one node.
    fn read_key(&mut self, cbor: &mut Decoder<'a>, parent: usize) -> Result<usize, Error> {
        let name = match cbor.datatype()? {
            Type::String => cbor.str()?,
            _ => cbor.skip().map(|()| "*")?,
        };
        Ok(*self.children.entry((parent, name)).or_insert_with(|| {
            self.summaries.push([None; 2]);
            self.summaries.len() - 1
        }))
    }

    fn fields(&self, node: usize) -> impl Iterator<Item = (&'a str, usize)> {
        let fields = self.children.range((node, "")..(node + 1, ""));
        fields.map(|((_, name), child)| (*name, *child))
    }

    fn compare(&self, node: usize) -> Result<(), Error> {
        if self.summaries[node][1].is_some_and(|retained| retained.is_opaque) {
            return Ok(());
        }
        let (mut added, mut largest_added) = (BTreeSet::new(), 0);
        for (_, child) in self.fields(node) {
            if let [None, Some(new)] = self.summaries[child] {
                added.insert(new.hash);
                largest_added = largest_added.max(new.nonzero);
            }
        }
        for (name, child) in self.fields(node) {
            match self.summaries[child] {
                [Some(_), Some(_)] => self.compare(child).map_err(|error| error.in_field(name))?,
                [Some(old), None] => {
                    // A newer release may write a field that it does not use yet.
                    let is_unset = old.hash == 0 || old.nonzero == 0 && added.is_empty();
                    // An aliased struct or variant may also have gained defaulted fields.
                    let is_aliased = added.contains(&old.hash)
                        || self.fields(child).next().is_some() && largest_added >= old.nonzero;
                    if !is_unset && !is_aliased {
                        return Err(Error::new(&LOST).in_field(name));
                    }
                }
                [None, _] => {}
            }
        }
        Ok(())
    }
}
