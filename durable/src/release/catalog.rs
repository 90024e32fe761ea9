//! [`Catalog`]: what the releases and the nodes of a cluster have started.
//!
//! It is the only shard of the reserved type `greenroom.catalog`.
//!
//! | Key | Value |
//! | --- | --- |
//! | `TYPE`, entity type | its [`Capabilities`] |
//! | `NODE`, name of a node | [`NodeRecord`] |
//! | `DATA_ID` | the ID of the cluster's data, once an inbox has needed it |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use greenroom::Failure;
use serde::{Deserialize, Serialize};

use crate::capability::Capability;
use crate::runtime::EntityRuntime;
use crate::store::records::{END, decode, encode, successor};
use crate::store::{Owner, Rejection, Scan, ShardWrite};

pub(crate) const NAME: &str = "greenroom.catalog";

/// Above the tags of entities, so that the views in PostgreSQL skip these records.
const TYPE: u8 = 0xf0;
const NODE: u8 = 0xf1;
const DATA_ID: u8 = 0xf2;

/// The most records of nodes that do not run. Each pod of a Kubernetes Deployment has a new name.
const MAX_FORMER_NODES: usize = 256;

pub(super) type Capabilities = BTreeSet<Capability>;
pub(super) type Names = BTreeSet<String>;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Catalog {
    /// The sequence number of the shard when it was read.
    sequence: u64,
    pub(super) types: BTreeMap<String, Capabilities>,
    pub(super) nodes: BTreeMap<String, NodeRecord>,
    pub(super) data_id: Option<String>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct NodeRecord {
    /// Higher for a node that came later.
    number: u64,
    /// The types that it is expected to start, each with the [`checksum`] that it last had.
    pub(super) types: BTreeMap<String, u32>,
    /// Whether it has ever passed the check of its types.
    pub(super) is_accepted: bool,
}

pub(super) fn checksum(capabilities: &Capabilities) -> u32 {
    crc32c::crc32c(&encode(capabilities))
}

impl Catalog {
    pub(super) async fn read(runtime: &EntityRuntime) -> Result<Self, Failure> {
        let mut catalog = Self::default();
        // Only a scan that includes the tail has the exact sequence number.
        let mut scans = [Scan::latest(0, vec![]..vec![END])];
        loop {
            let page = runtime
                .store()
                .read(NAME, &scans)
                .await?
                .pop()
                .unwrap_or_default();
            let is_first_page = scans[0].keys.start.is_empty();
            if is_first_page {
                catalog.sequence = page.sequence;
            }

            for (key, value) in page.records {
                let text = |name| String::from_utf8_lossy(name).into_owned();
                match &key[..] {
                    [TYPE, name @ ..] => {
                        catalog.types.insert(text(name), decode(&value)?);
                    }
                    [NODE, name @ ..] => {
                        catalog.nodes.insert(text(name), decode(&value)?);
                    }
                    [DATA_ID] => catalog.data_id = Some(decode(&value)?),
                    _ => {}
                }
                scans[0].keys.start = successor(&key);
            }

            if !page.has_more {
                return Ok(catalog);
            }
        }
    }

    fn records(&self) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
        let key = |tag, name: &str| [&[tag], name.as_bytes()].concat();
        let types = self
            .types
            .iter()
            .map(|(name, capabilities)| (key(TYPE, name), Some(encode(capabilities))));
        let nodes = self
            .nodes
            .iter()
            .map(|(name, record)| (key(NODE, name), Some(encode(record))));
        let data_id = self
            .data_id
            .iter()
            .map(|id| (vec![DATA_ID], Some(encode(id))));
        types.chain(nodes).chain(data_id).collect()
    }

    /// Replaces this catalog by `next`. Returns `false` if another node has changed it meanwhile.
    pub(super) async fn replace(
        &self,
        runtime: &EntityRuntime,
        next: &Self,
    ) -> Result<bool, Failure> {
        let stored = self.records();
        let mut changes = next.records();

        // A stored key that `next` lacks gets the value `None`, which deletes it.
        for key in stored.keys() {
            changes.entry(key.clone()).or_default();
        }

        changes.retain(|key, value| stored.get(key) != Some(value));
        if changes.is_empty() {
            return Ok(true);
        }

        // All claims have the same epoch, so each one fences the previous one.
        let token = runtime.sharding().unique_number(runtime.system());
        let store = runtime.store();
        let owner = Owner { epoch: 0, token };
        let sequence = store
            .claim(NAME, 1, &[(0, owner)])
            .await?
            .pop()
            .transpose()?;
        if sequence != Some(self.sequence) {
            return Ok(false);
        }

        let write = Arc::new(ShardWrite {
            entity_type: NAME.into(),
            owner,
            sequence: self.sequence + 1,
            changes,
            ..ShardWrite::default()
        });

        match store.write(&[write]).await?.pop().transpose() {
            Err(Rejection::Fenced(_)) => Ok(false),
            written => Ok(written?.is_some()),
        }
    }

    /// Returns the record of `node`, which is added if it is missing.
    pub(super) fn node_mut(&mut self, node: &str) -> &mut NodeRecord {
        let number = self.nodes.values().map(|node| node.number + 1).max();
        self.nodes
            .entry(node.to_owned())
            .or_insert_with(|| NodeRecord {
                number: number.unwrap_or(0),
                ..NodeRecord::default()
            })
    }

    /// Forgets the oldest nodes beyond the limit, except for the last one that has had each type.
    pub(super) fn forget_former_nodes(&mut self, running: &Names) {
        let mut former: Vec<_> = self
            .nodes
            .iter()
            .filter(|(name, _)| !running.contains(*name))
            .map(|(name, record)| (record.number, name.clone()))
            .collect();
        former.sort_unstable();
        former.truncate(former.len().saturating_sub(MAX_FORMER_NODES));

        for (_, node) in former {
            let has_other = |name: &String| self.hosts_of(name).any(|(host, _)| *host != node);
            if self.nodes[&node].types.keys().all(has_other) {
                self.nodes.remove(&node);
            }
        }
    }

    /// Returns the nodes that have had the type `name`, each with its checksum.
    pub(super) fn hosts_of(&self, name: &str) -> impl Iterator<Item = (&String, u32)> {
        self.nodes
            .iter()
            .filter_map(move |(node, record)| Some((node, *record.types.get(name)?)))
    }

    /// Returns the types that `node` could still turn out to need.
    pub(super) fn possible_types(&self, node: &str) -> Names {
        match self.nodes.get(node) {
            Some(own) if own.is_accepted => own.types.keys().cloned().collect(),
            _ => self
                .nodes
                .values()
                .flat_map(|node| node.types.keys())
                .cloned()
                .collect(),
        }
    }

    /// Returns the types that `node` must start, once its record has all that it has started.
    ///
    /// Those are the types that it has had. A new name has no such history. Unless its types are
    /// those of an accepted node, it must also start those that no `running` node has. If it has a
    /// new type, which may be a renamed one, it must start those of the most similar node too.
    pub(super) fn expected_types(&self, node: &str, running: &Names) -> Names {
        let Some(own) = self.nodes.get(node) else {
            return Names::new();
        };

        let types_of = |record: &NodeRecord| record.types.keys().cloned().collect::<Names>();
        let accepted = self.nodes.values().filter(|node| node.is_accepted);
        let mut types = types_of(own);
        let roles = BTreeSet::from_iter(accepted.map(types_of));
        if roles.contains(&types) {
            return types;
        }

        let is_new = |name: &String| roles.iter().all(|role| !role.contains(name));
        if types.iter().any(is_new) {
            let similar = roles.iter().filter(|role| !role.is_disjoint(&types));
            let distance = |role: &&Names| (types.difference(role).count(), role.len());
            let replaced = similar.min_by_key(distance).cloned();
            types.extend(replaced.into_iter().flatten());
        }

        let is_unhosted =
            |name: &String| !self.hosts_of(name).any(|(host, _)| running.contains(host));
        types.extend(self.possible_types(node).into_iter().filter(is_unhosted));
        types
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(letters: &str) -> Names {
        letters.chars().map(String::from).collect()
    }

    fn add(catalog: &mut Catalog, node: &str, types: &str, is_accepted: bool) {
        let record = catalog.node_mut(node);
        record.types = names(types).into_iter().map(|name| (name, 0)).collect();
        record.is_accepted = is_accepted;
    }

    #[test]
    fn new_node_must_start_the_types_that_it_replaces_or_that_nobody_runs() {
        for (case, started, running, expected) in [
            ("a known role starts first", "c", "", "c"),
            ("a type is added", "abx", "12", "abx"),
            ("a type is renamed", "ax", "12", "abx"),
            ("a service is added", "x", "12", "x"),
            ("a node has some of the types", "a", "12", "a"),
            ("a type has no node left", "a", "2", "ab"),
        ] {
            let mut catalog = Catalog::default();
            add(&mut catalog, "1", "ab", true);
            add(&mut catalog, "2", "c", true);
            add(&mut catalog, "3", started, false);
            assert_eq!(
                catalog.expected_types("3", &names(running)),
                names(expected),
                "{case}"
            );
        }
    }

    #[test]
    fn former_nodes_are_forgotten_but_their_types_are_not() {
        let mut catalog = Catalog::default();
        for number in 0..MAX_FORMER_NODES + 50 {
            add(
                &mut catalog,
                &number.to_string(),
                if number < 3 { "ab" } else { "a" },
                true,
            );
        }

        catalog.forget_former_nodes(&names("5"));
        assert_eq!(catalog.nodes.len(), MAX_FORMER_NODES + 2);
        assert!(catalog.nodes.contains_key("2") && catalog.nodes.contains_key("5"));
    }
}
