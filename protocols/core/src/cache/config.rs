//! [`DistributedCacheConfig`]: the lifetimes and limits of a distributed cache.

use std::time::Duration;

use crate::config_error::ConfigError;

/// The configuration of a distributed cache. Use the same one on all nodes. If they differ, for
/// example during a rolling upgrade, the longest `ttl` bounds the staleness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct DistributedCacheConfig {
    pub(crate) ttl: Duration,
    pub(crate) replication_factor: usize,
    pub(crate) max_bytes: u64,
    pub(crate) max_value_bytes: usize,
    pub(crate) load_timeout: Duration,
    pub(crate) max_loads: usize,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) retained_invalidations: usize,
    pub(crate) shard_count: u32,
}

impl Default for DistributedCacheConfig {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(60),
            replication_factor: 2,
            max_bytes: 64 << 20,
            max_value_bytes: 1 << 20,
            load_timeout: Duration::from_secs(3),
            max_loads: 1_024,
            heartbeat_interval: Duration::from_millis(500),
            retained_invalidations: 4_096,
            shard_count: 1_024,
        }
    }
}

impl DistributedCacheConfig {
    /// Sets the lifetime of a value, measured from the start of its load. 1 ms to 365 days.
    /// Default: 60 s.
    pub const fn ttl(mut self, duration: Duration) -> Self {
        self.ttl = duration;
        self
    }

    /// Sets the number of nodes that store each value, or all hosts if there are fewer. 1 to 16.
    /// Default: 2.
    pub const fn replication_factor(mut self, count: usize) -> Self {
        self.replication_factor = count;
        self
    }

    /// Sets the capacity of each node, in bytes of keys, encoded values and estimated overhead. At
    /// least 1 KiB more than `max_value_bytes`. Default: 64 MiB.
    pub const fn max_bytes(mut self, bytes: u64) -> Self {
        self.max_bytes = bytes;
        self
    }

    /// Sets the size limit of an encoded value. 1 byte to 3 MiB. Default: 1 MiB.
    pub const fn max_value_bytes(mut self, bytes: usize) -> Self {
        self.max_value_bytes = bytes;
        self
    }

    /// Sets the time after which a load is cancelled. 1 ms to 1 hour. Default: 3 s.
    pub const fn load_timeout(mut self, timeout: Duration) -> Self {
        self.load_timeout = timeout;
        self
    }

    /// Sets the most loads that one node runs at a time. 1 to 8,192. Default: 1,024.
    pub const fn max_loads(mut self, count: usize) -> Self {
        self.max_loads = count;
        self
    }

    /// Sets the interval of heartbeats and of retransmitted invalidations. A load waits half an
    /// interval for the other owners, an invalidation times out after 4 intervals, and a host is
    /// removed after 10 intervals of silence. 10 ms to 1 minute. Default: 500 ms.
    pub const fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.heartbeat_interval = interval;
        self
    }

    /// Sets the number of its own invalidations that a node retains for hosts that missed them. A
    /// host that has missed more clears its store. 1 to 8,192. Default: 4,096.
    pub const fn retained_invalidations(mut self, count: usize) -> Self {
        self.retained_invalidations = count;
        self
    }

    /// Sets the number of shards into which keys are hashed. 1 to 65,536. Default: 1,024.
    pub const fn shard_count(mut self, count: u32) -> Self {
        self.shard_count = count;
        self
    }

    /// The longest key, in bytes of text. With this limit, all retained invalidations fit into one
    /// remote message.
    pub const MAX_KEY_BYTES: usize = 256;

    /// Checks that every setting is within its documented range.
    ///
    /// # Errors
    ///
    /// Returns an error that names the first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let check = |key, value: u128, min, max, range| {
            if (min..=max).contains(&value) {
                Ok(())
            } else {
                Err(ConfigError::new("cache", key, &format!("must be {range}")))
            }
        };
        let ttl = self.ttl.as_millis();
        check("ttl", ttl, 1, 365 * 86_400_000, "1 ms to 365 days")?;

        let copies = self.replication_factor as u128;
        check("replication_factor", copies, 1, 16, "1 to 16")?;

        let size = self.max_value_bytes as u128;
        check("max_value_bytes", size, 1, 3 << 20, "1 byte to 3 MiB")?;

        let capacity = self.max_bytes.into();
        let range = "at least 1 KiB more than `max_value_bytes`";
        check("max_bytes", capacity, size + 1_024, u128::MAX, range)?;

        let timeout = self.load_timeout.as_millis();
        check("load_timeout", timeout, 1, 3_600_000, "1 ms to 1 hour")?;
        check("max_loads", self.max_loads as u128, 1, 8_192, "1 to 8,192")?;

        let interval = self.heartbeat_interval.as_millis();
        let range = "10 ms to 1 minute";
        check("heartbeat_interval", interval, 10, 60_000, range)?;

        let retained = self.retained_invalidations as u128;
        check("retained_invalidations", retained, 1, 8_192, "1 to 8,192")?;

        let shards = self.shard_count.into();
        check("shard_count", shards, 1, 65_536, "1 to 65,536")
    }

    /// Returns how long a caller waits for one owner: long enough for the leases and the load.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        self.load_timeout + 2 * self.heartbeat_interval
    }

    /// Returns how long an invalidation waits for its confirmations.
    #[must_use]
    pub fn invalidation_timeout(&self) -> Duration {
        4 * self.heartbeat_interval
    }

    pub(super) fn lease_wait(&self) -> Duration {
        self.heartbeat_interval / 2
    }

    pub(super) fn host_timeout(&self) -> Duration {
        10 * self.heartbeat_interval
    }
}
