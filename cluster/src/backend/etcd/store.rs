//! [`Etcd`]: the keys of one cluster, as the logs and the replicators use them.

use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "crdt")]
use etcd_client::{Compare, CompareOp, Txn, TxnOp};
use futures::future::BoxFuture;
use greenroom::System;
use greenroom_protocols::Health;
use greenroom_protocols::replicated_log::GroupId;
use greenroom_protocols::replicated_log::external::LogStore;
#[cfg(feature = "crdt")]
use greenroom_protocols::replicated_log::external::StoreError;

use super::client::Client;
#[cfg(feature = "crdt")]
use super::client::TIMEOUT;
use super::log_store::EtcdLogStore;
use super::settings::Joined;
use crate::backend::external::ExternalStore;

pub(super) const NAME: &str = "etcd";

#[derive(Debug)]
pub(super) struct Etcd {
    pub(super) system: System,
    pub(super) client: Arc<Client>,
    pub(super) joined: Joined,
    /// The name of this node.
    pub(super) node: String,
}

impl ExternalStore for Etcd {
    fn name(&self) -> &'static str {
        NAME
    }

    fn lease_ttl(&self) -> Duration {
        self.client.lease_ttl()
    }

    fn token_floor(&self) -> u64 {
        self.joined.token_floor()
    }

    fn scope(&self, log: &str) -> GroupId {
        GroupId(crc32c::crc32c(self.client.key(log).as_bytes()).into())
    }

    fn log(&self, name: &str) -> Box<dyn LogStore> {
        Box::new(EtcdLogStore {
            system: self.system.clone(),
            client: Arc::clone(&self.client),
            joined: self.joined,
            name: name.to_owned(),
        })
    }

    fn has_successor<'a>(&'a self, log: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { self.yields(log, Health::Withdrawn).await.unwrap_or(false) })
    }

    #[cfg(feature = "crdt")]
    fn read_voters<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(String, i64), StoreError>> {
        Box::pin(async move {
            let key = self.client.key(format_args!("replicators/{name}"));
            let txn = Txn::new().and_then([Joined::get(&self.client), TxnOp::get(key, None)]);
            let mut response = self.client.txn(TIMEOUT, txn).await?;
            self.joined.check(&self.client, response.next_key())?;

            let Some(stored) = response.next_key() else {
                return Ok((String::new(), 0));
            };
            let voters = String::from_utf8_lossy(stored.value()).into_owned();
            Ok((voters, stored.mod_revision()))
        })
    }

    #[cfg(feature = "crdt")]
    fn replace_voters<'a>(
        &'a self,
        name: &'a str,
        voters: &'a str,
        version: i64,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let key = self.client.key(format_args!("replicators/{name}"));
            let txn = Txn::new()
                .when([
                    self.joined.is_current(&self.client),
                    Compare::mod_revision(&*key, CompareOp::Equal, version),
                ])
                .and_then([TxnOp::put(key, voters, None)]);
            Ok(self.client.txn(TIMEOUT, txn).await?.succeeded)
        })
    }
}
