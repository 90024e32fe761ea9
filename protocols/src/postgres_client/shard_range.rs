//! [`ShardRange`]: the shards that one database holds.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use greenroom_protocols_core::ConfigError;

/// One or more consecutive shards. As text, it is the first and the last one, such as `0-85`.
///
/// ```
/// # use greenroom::unstable::postgres::ShardRange;
/// let shards: ShardRange = "0-85".parse()?;
/// assert!(shards.contains(85) && !shards.contains(86));
/// # Ok::<_, Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardRange {
    pub(crate) start: u32,
    /// Exclusive, and greater than `start`.
    pub(crate) end: u32,
}

impl ShardRange {
    /// Returns the shards from `first` to `last`, inclusive, or `None` if `last` is less than
    /// `first` or is `u32::MAX`.
    #[must_use]
    pub fn new(first: u32, last: u32) -> Option<Self> {
        let end = last.checked_add(1)?;
        (first < end).then_some(Self { start: first, end })
    }

    /// Returns whether `shard` is in the range.
    #[must_use]
    pub fn contains(self, shard: u32) -> bool {
        self.shards().contains(&shard)
    }

    /// Returns the first shard of the range.
    #[must_use]
    pub const fn first(self) -> u32 {
        self.start
    }

    /// Returns the shard after the last one.
    #[doc(hidden)]
    #[must_use]
    pub const fn end(self) -> u32 {
        self.end
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn shards(self) -> Range<u32> {
        self.start..self.end
    }

    /// Checks that `ranges` have each of `shard_count` shards once, in ascending order.
    ///
    /// # Errors
    ///
    /// Fails if they have a gap, overlap, are out of order, or end at another shard.
    pub fn check_list(
        ranges: impl IntoIterator<Item = Self>,
        shard_count: u32,
    ) -> Result<(), ConfigError> {
        let invalid = |problem: String| {
            let reason = format!(
                "{problem}; list each of the {shard_count} shards once, in ascending order from 0"
            );
            Err(ConfigError::new("PostgreSQL", "shards", &reason))
        };

        let mut next = 0;
        for range in ranges {
            if range.start != next {
                return invalid(format!("the entry for shards {range} must start at {next}"));
            }
            next = range.end;
        }

        if next == 0 || next != shard_count {
            return invalid(format!("the list has {next} shards"));
        }

        Ok(())
    }
}

impl FromStr for ShardRange {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let parse = || Self::new(first.trim().parse().ok()?, last.trim().parse().ok()?);

        // The text is not quoted, because it could be a misplaced URL.
        let expected = "expected the first and the last shard, such as \"0-85\"";
        parse().ok_or_else(|| ConfigError::new("PostgreSQL", "shards", expected))
    }
}

impl fmt::Display for ShardRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.start, self.end - 1)
    }
}
