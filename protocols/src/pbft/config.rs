//! [`PbftConfig`]: the members, keys and settings of a group.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom_machine::NodeName;
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::pbft::{Config, MemberId};

use super::keys::{GroupKeys, PublicKey, SigningKey, sha256};

/// The members and settings of a [`Pbft`](super::Pbft) group.
///
/// The members, their public keys, the checkpoint interval and the size limit must be equal on all
/// nodes, and cannot change after the first start. The order of the members does not matter.
#[derive(Debug, Clone)]
#[must_use]
pub struct PbftConfig {
    key: SigningKey,
    replicas: Vec<(String, PublicKey)>,
    clients: Vec<(String, PublicKey)>,
    protocol: Config,
}

/// A validated [`PbftConfig`], as seen by one member.
pub(super) struct Group {
    pub(super) id: MemberId,
    /// The node of each member, by its ID.
    pub(super) nodes: Vec<NodeName>,
    pub(super) keys: GroupKeys,
    pub(super) protocol: Config,
}

impl PbftConfig {
    /// Creates a configuration without members, for the node that holds `key`.
    pub const fn new(key: SigningKey) -> Self {
        Self {
            key,
            replicas: Vec::new(),
            clients: Vec::new(),
            protocol: Config::new(0, 0),
        }
    }

    /// Adds a node that runs a replica, and that can also propose commands. A group has 4, 7, 10 or
    /// 13 replicas, and tolerates 1, 2, 3 or 4 faulty ones.
    pub fn replica(mut self, node: impl Into<String>, key: PublicKey) -> Self {
        self.replicas.push((node.into(), key));
        self
    }

    /// Adds a node that only proposes commands. A group has at most 256 replicas and clients.
    pub fn client(mut self, node: impl Into<String>, key: PublicKey) -> Self {
        self.clients.push((node.into(), key));
        self
    }

    /// Sets the number of commands between snapshots, from 1 to 128. Default: 64.
    pub const fn checkpoint_interval(mut self, commands: u64) -> Self {
        self.protocol.checkpoint_interval = commands;
        self
    }

    /// Sets the size limit of an encoded command or response, at most 1 MiB. Default: 64 KiB.
    pub const fn max_command_size(mut self, bytes: usize) -> Self {
        self.protocol.max_operation_size = bytes;
        self
    }

    /// Sets the interval at which lost messages are sent again. Default: 200 ms.
    pub const fn retransmit_interval(mut self, interval: Duration) -> Self {
        self.protocol.retransmit_interval = interval;
        self
    }

    /// Sets how long a command may wait before the replicas replace the primary. It must be at
    /// least twice the retransmit interval, and should exceed the time to take a snapshot.
    /// Default: 2 s.
    ///
    /// It doubles with each consecutive failed view, to at most 128 s with the default.
    pub const fn view_change_timeout(mut self, timeout: Duration) -> Self {
        self.protocol.view_change_timeout = timeout;
        self
    }

    /// Sets how long [`propose`](super::Pbft::propose) waits for a response. Default: 30 s.
    pub const fn request_timeout(mut self, timeout: Duration) -> Self {
        self.protocol.request_timeout = timeout;
        self
    }

    /// Validates the configuration of `node` in the group `name` of `cluster`.
    pub(super) fn resolve(
        mut self,
        cluster: &str,
        name: &str,
        node: &str,
    ) -> Result<Group, ConfigError> {
        // The ID of a member is its position, which must not depend on the order of the calls.
        self.replicas.sort();
        self.clients.sort();
        let members = [self.replicas.as_slice(), &self.clients].concat();

        let count = |len: usize| u16::try_from(len).unwrap_or(u16::MAX);
        let mut protocol = self.protocol;
        protocol.replicas = count(self.replicas.len());
        protocol.members = count(members.len());
        protocol.validate()?;

        let mut nodes = Vec::<NodeName>::new();
        let mut keys = BTreeSet::new();
        for (index, (member, key)) in members.iter().enumerate() {
            let is_replica = index < self.replicas.len();
            let setter = if is_replica { "replica" } else { "client" };
            let invalid =
                |reason| ConfigError::new("PBFT", setter, &format!("member {member:?}: {reason}"));

            let parsed = member
                .parse::<NodeName>()
                .map_err(|error| invalid(error.to_string()))?;
            if nodes.contains(&parsed) || keys.contains(key) {
                return Err(invalid("its name or its key is listed twice".to_owned()));
            }

            nodes.push(parsed);
            keys.insert(key);
        }

        let Some(index) = members.iter().position(|(member, _)| member == node) else {
            let reason = format!("node {node:?} is not a member; add it as a replica or a client");
            return Err(ConfigError::new("PBFT", "replica", &reason));
        };

        let (_, public_key) = &members[index];
        if *public_key != self.key.public_key() {
            let reason = format!("the signing key does not match the public key of {node:?}");
            return Err(ConfigError::new("PBFT", "key", &reason));
        }

        // Signatures cover the digest of these values, so members that disagree on them reject each
        // other's messages.
        let sizes = (protocol.max_operation_size, protocol.chunk_size);
        let settings = (protocol.replicas, protocol.checkpoint_interval, sizes);
        let domain = ("greenroom/pbft@1", cluster, name, &members, settings);
        let domain = postcard::to_vec(&domain).expect("the settings are serializable");
        let keys = GroupKeys {
            domain: sha256(&domain),
            own: self.key,
            members: members.iter().map(|(_, key)| *key).collect(),
        };

        Ok(Group {
            id: MemberId(count(index)),
            nodes,
            keys,
            protocol,
        })
    }
}
