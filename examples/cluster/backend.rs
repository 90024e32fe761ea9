//! The options that select where the cluster keeps its state.

use std::error::Error;
use std::hash::{BuildHasher, RandomState};

use clap::Args;
use serde_json::json;

/// The file in the nodes' working directory that has the settings which they share.
pub const CONFIG_FILE: &str = "cluster.toml";

/// The key in [`CONFIG_FILE`] that selects etcd.
pub const ETCD_KEY: &str = "etcd.endpoints";

/// The configuration that all nodes share.
pub struct SharedConfig {
    pub cluster_name: String,
    /// The contents of [`CONFIG_FILE`].
    pub toml: String,
}

#[derive(Args)]
pub struct Backend {
    /// Run elections and shard ownership on the etcd server at this URL instead of on embedded
    /// Raft. The nodes then have no data directory. Requires the cargo feature `etcd`.
    #[arg(long, value_name = "URL", requires = "postgres")]
    etcd: Option<String>,
    /// Store events, sagas and wallets in this PostgreSQL database. Each run creates a schema of
    /// its own and leaves it behind. Paths in the URL must be absolute. Requires the cargo
    /// feature `postgres`.
    #[arg(long, value_name = "URL", conflicts_with = "data")]
    postgres: Option<String>,
}

impl Backend {
    /// Returns the configuration that selects this backend.
    pub fn config(&self) -> Result<SharedConfig, Box<dyn Error>> {
        if self.etcd.is_some() {
            require_feature("etcd", cfg!(feature = "etcd"))?;
        }
        if self.postgres.is_some() {
            require_feature("postgres", cfg!(feature = "postgres"))?;
        }

        let mut name = "shop".to_owned();
        if self.postgres.is_some() {
            // The servers outlive the run, and still have the state of earlier clusters.
            #[expect(clippy::disallowed_methods, reason = "each run needs its own name")]
            let suffix = RandomState::new().hash_one(());
            name += &format!("_{suffix:016x}");
            println!("the cluster is named {name}");
        }

        // A JSON string is also a TOML string.
        let mut toml = format!("cluster.name = {}\n", json!(name));
        if let Some(url) = &self.etcd {
            toml += &format!("{ETCD_KEY} = {}\n", json!(url));
        }
        if let Some(url) = &self.postgres {
            toml += &format!("postgres.url = {}\n", json!(url));
        }

        Ok(SharedConfig {
            cluster_name: name,
            toml,
        })
    }
}

/// Refuses the option `name`, unless the cargo feature of that name is enabled.
pub fn require_feature(name: &str, is_enabled: bool) -> Result<(), String> {
    if is_enabled {
        return Ok(());
    }

    Err(format!(
        "--{name} needs the `{name}` feature: cargo run --profile demo \
         -p greenroom-cluster-example --features {name} --example cluster -- OPTIONS"
    ))
}
