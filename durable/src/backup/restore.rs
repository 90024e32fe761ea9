//! [`Restore`] and [`force_new_cluster`]: turn a backup or a survivor into a new cluster.

use std::collections::BTreeMap;
use std::io::Read;

use greenroom_protocols::internal::{
    CLUSTER_ID_INDEX, OWNER_KEYSPACE, OfflineStore, StoppedReplica,
};
use greenroom_protocols::journal::{Storage, WriteBatch};
use greenroom_protocols::replicated_log::{ConfigurationError, MemberKind, NodeName};
use greenroom_resilience::logging;
use serde::{Deserialize, Serialize};

use super::error::BackupError;
use super::format::Decoder;

/// The settings for restoring a backup on one node of a new cluster.
///
/// The [module](super) has an example.
#[derive(Debug, Clone)]
#[must_use = "nothing is restored until `run` is called"]
pub struct Restore {
    cluster_id: u8,
    node: NodeName,
    members: Vec<(NodeName, MemberKind)>,
    contents: Contents,
}

/// The journals that a [`Restore`] takes from a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Contents {
    /// Replicated logs and local journals.
    #[default]
    All,
    /// Only replicated logs.
    Logs,
    /// Only journals that are not replicated, such as those of tables and
    /// coordinators.
    LocalJournals,
}

/// A log that was moved to a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecoveredLog {
    /// The name of the log.
    pub name: String,
    /// The index of the last entry that was recovered.
    pub last_index: u64,
}

fn invalid<T>(reason: impl Into<String>) -> Result<T, BackupError> {
    Err(BackupError::InvalidRequest(reason.into()))
}

/// Returns the lowest fencing token of the cluster with ID `cluster_id`, which is the ID times
/// 2^36.
#[must_use]
pub const fn token_floor(cluster_id: u8) -> u64 {
    greenroom_protocols::internal::token_floor(cluster_id)
}

fn check_cluster_id(requested: u8, current: u8) -> Result<(), BackupError> {
    if requested <= current {
        return Err(BackupError::StaleClusterId { requested, current });
    }

    Ok(())
}

impl Restore {
    /// Creates the settings for restoring `node` as part of the cluster with ID `cluster_id`.
    ///
    /// A cluster that was never recovered has ID 0. `cluster_id` must be higher than the ID of
    /// every earlier recovery, including those after the backup was taken.
    pub const fn new(cluster_id: u8, node: NodeName) -> Self {
        Self {
            cluster_id,
            node,
            members: Vec::new(),
            contents: Contents::All,
        }
    }

    /// Adds `node` to the members of every restored log. The list must include the restored node
    /// and have an odd number of voters. Restore the same backup with the same list on each member.
    ///
    /// Default: the restored node is the only member, and others join it when they start empty.
    pub fn member(mut self, node: NodeName, kind: MemberKind) -> Self {
        self.members.push((node, kind));
        self
    }

    /// Selects the journals to restore. Default: [`Contents::All`].
    ///
    /// A local journal must exist on only one node, so `All` is refused if there are several
    /// members and the backup has local journals.
    pub const fn contents(mut self, contents: Contents) -> Self {
        self.contents = contents;
        self
    }

    /// Verifies `backup` and restores it into `storage`, which must be empty. Returns the restored
    /// logs. It blocks the calling thread.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`verify`](super::verify), [`BackupError::NotEmpty`],
    /// [`BackupError::StaleClusterId`], or an error that describes a damaged log or invalid
    /// settings. After an error or a crash, `storage` is unchanged, completely restored, or marked
    /// so that no node can start on it. Delete it before the next attempt.
    pub fn run(
        &self,
        mut backup: impl Read,
        storage: &mut impl Storage,
    ) -> Result<Vec<RecoveredLog>, BackupError> {
        let members = self.validate()?;
        let mut store = OfflineStore::open(storage)?;
        if store.next_journal(0)?.is_some() {
            return Err(BackupError::NotEmpty);
        }

        let mut decoder = Decoder::new(&mut backup)?;

        // Until the last commit, the storage is a copy of a node of the old cluster.
        store.stage_restore_marker();
        while let Some(op) = decoder.next_op()? {
            store.stage(op);
            store.commit_if_large()?;
        }
        store.commit()?;

        let logs = self.convert(&mut store, &members)?;
        store.stage_restore_marker_removal();
        store.commit()?;

        Ok(report(self.cluster_id, logs))
    }

    fn validate(&self) -> Result<BTreeMap<NodeName, MemberKind>, BackupError> {
        check_cluster_id(self.cluster_id, 0)?;

        if self.members.is_empty() {
            return Ok(BTreeMap::from([(self.node.clone(), MemberKind::Voter)]));
        }

        let members: BTreeMap<_, _> = self.members.iter().cloned().collect();
        let voters = members.values().filter(|kind| kind.is_voting()).count();
        if members.len() < self.members.len() {
            invalid("a node is listed twice as a member")
        } else if !members.contains_key(&self.node) {
            invalid(format!("node {} is not a member; add it", self.node))
        } else if voters == 0 {
            Err(ConfigurationError::NoVoter.into())
        } else if voters.is_multiple_of(2) {
            invalid(format!("the voter count must be odd, got {voters}"))
        } else {
            Ok(members)
        }
    }

    /// Moves the selected journals in `store` to the new cluster, and deletes the others.
    pub(super) fn convert(
        &self,
        store: &mut OfflineStore<'_>,
        members: &BTreeMap<NodeName, MemberKind>,
    ) -> Result<Vec<RecoveredLog>, BackupError> {
        let mut logs = Vec::new();
        let mut id = 0;
        while let Some(journal) = store.next_journal(id)? {
            id = journal.id;

            match (self.contents, journal.is_replica, &journal.claim) {
                (Contents::Logs, false, _) | (Contents::LocalJournals, true, _) => {
                    store.stage_deletion(id)?;
                }
                (_, true, Some((name, _))) => match read_replica(store, name, self.cluster_id)? {
                    Some(replica) => {
                        logs.push(describe(&replica));
                        let batch = replica.recover(self.cluster_id, &self.node, members)?;
                        store.stage_batch(id, batch);
                    }
                    None => store.stage_deletion(id)?,
                },
                (Contents::All, ..) if members.len() > 1 => {
                    return invalid(
                        "the backup has local journals, which must not run on several members; \
                         restore only the logs, or restore everything on a single member",
                    );
                }
                (_, _, Some((name, _))) => {
                    let records = store.read_all(name, OWNER_KEYSPACE)?;
                    if let Some((CLUSTER_ID_INDEX, current)) = records.last() {
                        let current = current.first().copied().unwrap_or(0);
                        check_cluster_id(self.cluster_id, current)?;
                    }

                    let mut batch = WriteBatch::default();
                    batch.put(OWNER_KEYSPACE, CLUSTER_ID_INDEX, vec![self.cluster_id]);
                    store.stage_batch(id, batch);
                }
                (_, _, None) => {}
            }

            store.commit_if_large()?;
        }

        Ok(logs)
    }
}

/// Makes the stopped node that owns `storage` the only member of each of its logs, in a new cluster
/// with ID `cluster_id`. Returns those logs. Nodes that start with empty storage then join it.
///
/// Use it when a majority of a log's replicas is lost for good. **Writes that had not reached this
/// node are lost**, even if they were acknowledged. Run it on exactly one node, after stopping all
/// others. `cluster_id` must be higher than the ID of every earlier recovery, and is 1 for the
/// first. Local journals are not changed. It blocks the calling thread, and writes atomically.
///
/// ```no_run
/// use greenroom::unstable::backup;
/// use greenroom::unstable::journal::FileStorage;
///
/// let mut storage = FileStorage::open("journals")?;
/// for log in backup::force_new_cluster(1, &mut storage)? {
///     println!("log {} continues after entry {}", log.name, log.last_index);
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// Returns [`BackupError::StaleClusterId`], or an error if the storage has no log, or has one that
/// is damaged or empty. The storage is then unchanged. After an error of the storage itself,
/// either all logs or none were changed.
#[doc(alias = "force-new-cluster", alias = "unsafe recovery")]
pub fn force_new_cluster(
    cluster_id: u8,
    storage: &mut impl Storage,
) -> Result<Vec<RecoveredLog>, BackupError> {
    let mut store = OfflineStore::open(storage)?;

    let mut logs = Vec::new();
    let mut id = 0;
    while let Some(journal) = store.next_journal(id)? {
        id = journal.id;

        if journal.is_replica
            && let Some((name, _)) = journal.claim
            && let Some(replica) = read_replica(&mut store, &name, cluster_id)?
        {
            let node = replica.node().clone();
            let members = BTreeMap::from([(node.clone(), MemberKind::Voter)]);
            logs.push(describe(&replica));
            store.stage_batch(id, replica.recover(cluster_id, &node, &members)?);
        }
    }

    if logs.is_empty() {
        return invalid("the storage has no replicated log; check its path");
    }

    store.commit()?;
    Ok(report(cluster_id, logs))
}

/// Reads the replica in `journal`, and checks that it can start the cluster with ID `cluster_id`.
/// Returns `None` if the log never started on this node, such as one that a rolling upgrade adds.
fn read_replica(
    store: &mut OfflineStore<'_>,
    journal: &str,
    cluster_id: u8,
) -> Result<Option<StoppedReplica>, BackupError> {
    let replica =
        StoppedReplica::read(store, journal).map_err(|error| BackupError::DamagedLog {
            journal: journal.to_owned(),
            source: Box::new(error),
        })?;
    let Some(replica) = replica else {
        logging::warn!(journal, "skipping a log that never started on this node");
        return Ok(None);
    };

    if replica.last_index() == 0 {
        return invalid(format!(
            "journal {journal:?} does not have the state of its log, because the node had not \
             joined yet; recover from another node"
        ));
    }

    check_cluster_id(cluster_id, replica.cluster_id())?;
    Ok(Some(replica))
}

fn describe(replica: &StoppedReplica) -> RecoveredLog {
    RecoveredLog {
        name: replica.log().to_owned(),
        last_index: replica.last_index(),
    }
}

fn report(cluster_id: u8, mut logs: Vec<RecoveredLog>) -> Vec<RecoveredLog> {
    logs.sort_by(|a, b| a.name.cmp(&b.name));
    for RecoveredLog { name, last_index } in &logs {
        logging::info!(group = name, cluster_id, last_index, "log recovered");
    }
    logs
}
