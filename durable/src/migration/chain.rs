//! [`Migration`]: the steps from one format to the newest.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use greenroom::codec::CodecError;
use greenroom_protocols::internal::{from_bytes, take_from_bytes};

use super::to_format_2;

/// Returns the new value of a record, given its entity type, its key and its value.
pub(super) type Convert = fn(&str, &[u8], &[u8]) -> Result<Vec<u8>, CodecError>;

/// Returns the conversion of the record with a key, if it has one.
type SelectConversion = fn(&[u8]) -> Option<Convert>;

/// What changes from one format to the next, besides the number in the head of each shard.
struct Step {
    /// `None` if no other record changes, so that none has to be read.
    records: Option<SelectConversion>,
    #[cfg(feature = "postgres")]
    sql: &'static str,
}

/// The first step starts from format 1.
const STEPS: [Step; 2] = [
    Step {
        records: Some(to_format_2::conversion),
        #[cfg(feature = "postgres")]
        sql: include_str!("to_format_2.sql"),
    },
    // Format 3 only adds kinds of records. An older release would ignore or misread them.
    Step {
        records: None,
        #[cfg(feature = "postgres")]
        sql: include_str!("to_format_3.sql"),
    },
];

/// The format in which the chain ends.
pub(crate) const NEWEST_FORMAT: u32 = STEPS.len() as u32 + 1;

/// The key of the head of a shard, whose value begins with its format.
const HEAD: &[u8] = &[0];

/// The type in which a cluster records where its data is. Its only record has the key of a head.
const LOCATION_TYPE: &str = "greenroom.location";

/// The steps that the data of one format needs. There are none for the newest.
#[derive(Clone, Copy)]
pub(crate) struct Migration {
    steps: &'static [Step],
}

impl Migration {
    /// Returns `None` if `format` is that of a later release, or of none.
    pub(crate) fn from_format(format: u32) -> Option<Self> {
        let steps = STEPS.get(format.checked_sub(1)? as usize..)?;
        Some(Self { steps })
    }

    pub(crate) const fn is_needed(self) -> bool {
        !self.steps.is_empty()
    }

    /// Returns a range with all keys whose records can change.
    pub(crate) fn keys(self) -> Range<Vec<u8>> {
        let end = if self.steps.iter().any(|step| step.records.is_some()) {
            vec![u8::MAX]
        } else {
            [HEAD, &[0]].concat()
        };

        HEAD.to_vec()..end
    }

    /// Returns whether [`record`](Self::record) can change the record with `key`.
    #[cfg(feature = "postgres")]
    pub(super) fn changes(self, key: &[u8]) -> bool {
        key == HEAD || self.conversions(key).next().is_some()
    }

    /// Returns the statements for a PostgreSQL schema, in their order.
    #[cfg(feature = "postgres")]
    pub(super) fn sql(self) -> String {
        self.steps.iter().map(|step| step.sql).collect()
    }

    /// Returns `value` in the newest format. It is borrowed if no step changes it.
    pub(crate) fn record<'a>(
        self,
        entity_type: &str,
        key: &[u8],
        value: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, CodecError> {
        let explain = |error| {
            CodecError::new(format!(
                "cannot migrate the record {key:?} of {entity_type:?}: {error}; restore a backup"
            ))
        };

        if key == HEAD && entity_type != LOCATION_TYPE && self.is_needed() {
            let (_, rest) = take_from_bytes::<u32>(value).map_err(explain)?;
            let format = to_format_2::encode(&NEWEST_FORMAT);
            return Ok([&format, rest].concat().into());
        }

        let mut value = Cow::Borrowed(value);
        for convert in self.conversions(key) {
            value = convert(entity_type, key, &value).map_err(explain)?.into();
        }
        Ok(value)
    }

    fn conversions(self, key: &[u8]) -> impl Iterator<Item = Convert> {
        self.steps.iter().filter_map(move |step| step.records?(key))
    }
}

/// Migrates the records of one entity type by the formats in the heads of their shards.
#[derive(Default)]
pub(crate) struct ShardMigrations(BTreeMap<u32, Migration>);

impl ShardMigrations {
    /// Like [`Migration::record`]. Only the tail of `shard` may precede its head.
    pub(crate) fn record<'a>(
        &mut self,
        entity_type: &str,
        shard: u32,
        key: &[u8],
        value: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, CodecError> {
        if key == HEAD {
            let format = from_bytes(value)?;
            let migration = Migration::from_format(format).ok_or_else(|| {
                CodecError::new(format!(
                    "the entities have format {format}, which this release cannot read; use the \
                     release that wrote them"
                ))
            })?;
            self.0.insert(shard, migration);
        }

        match self.0.get(&shard) {
            Some(migration) => migration.record(entity_type, key, value),
            None => Ok(value.into()),
        }
    }
}
