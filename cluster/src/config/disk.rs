//! [`DiskConfig`]: the `disk` keys.

use std::num::NonZeroU64;
use std::time::Duration;

use bytesize::{ByteSize, GIB, MIB};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// Room for the largest compaction, the log and a few snapshots.
const DEFAULT_RESERVE: u64 = 2 * GIB;

/// The settings for the disk of the data directory. The guide describes them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskConfig {
    pub(super) reserve: Option<u64>,
    pub(crate) verify_rate: NonZeroU64,
    pub(crate) verify_interval: Duration,
    pub(crate) purge_interval: Duration,
}

impl Default for DiskConfig {
    fn default() -> Self {
        Self {
            reserve: None,
            verify_rate: const { NonZeroU64::new(4 * MIB).expect("it is not zero") },
            verify_interval: Duration::from_secs(60),
            // Deleted data is gone within a day, and no table is rewritten more than twice in it.
            purge_interval: Duration::from_hours(12),
        }
    }
}

impl DiskConfig {
    /// Returns the bytes to keep free on a disk of `capacity` bytes. A small one must hold two more
    /// copies of its data: one in the log, and one that compaction writes.
    pub(crate) fn reserve(&self, capacity: u64) -> u64 {
        let default = DEFAULT_RESERVE.min(capacity / 3 * 2);
        self.reserve.unwrap_or(default)
    }
}

/// A number of bytes, written with a unit.
pub(super) struct Size(pub(super) u64);

impl Size {
    pub(super) fn above_zero(self) -> Result<NonZeroU64, String> {
        NonZeroU64::new(self.0).ok_or_else(|| "use a size above 0".to_owned())
    }
}

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        let text = String::deserialize(value).unwrap_or_default();
        let has_unit = text.ends_with(|last: char| last.is_ascii_alphabetic());
        match text.parse::<ByteSize>() {
            Ok(_) if has_ambiguous_unit(&text) => Err(Error::custom(
                r#"the unit is ambiguous; write it as in "512MiB" or "512MB""#,
            )),
            Ok(size) if has_unit => Ok(Self(size.as_u64())),
            _ => Err(Error::custom(
                r#"expected a size with a unit, such as "512MiB""#,
            )),
        }
    }
}

/// `M` is 2²⁰ bytes for Docker and 10⁶ for Kubernetes, where `m` is 0.001. `Mb` is a megabit.
fn has_ambiguous_unit(size: &str) -> bool {
    let unit = size.trim_start_matches(|character: char| !character.is_ascii_alphabetic());
    match unit.as_bytes() {
        [letter] => !letter.eq_ignore_ascii_case(&b'B'),
        [prefix, b'b'] => prefix.is_ascii_uppercase(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde::de::value::{Error, StrDeserializer};

    use super::*;

    #[test]
    fn sizes_are_never_misread() {
        let parse = |text| Size::deserialize(StrDeserializer::<Error>::new(text));
        for (text, bytes) in [
            ("2MiB", 2 * MIB),
            ("2 Gi", 2 * GIB),
            ("2MB", 2_000_000),
            ("0B", 0),
        ] {
            assert_eq!(parse(text).unwrap().0, bytes, "{text}");
        }

        for text in ["512M", "512m", "1 G", "100Mb", "512", "1,5GiB"] {
            let error = parse(text).err().expect("the size is refused");
            assert!(error.to_string().contains("512MiB"), "{text}: {error}");
        }
    }
}
