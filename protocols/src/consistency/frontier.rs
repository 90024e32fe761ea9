//! [`Frontier`]: how far a log has advanced, and what its commands depend on in other logs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::journal::cluster_id_of;

/// The most logs that sessions can span. It keeps a token well below the 4 KiB of a cookie.
pub(super) const MAX_LOGS: usize = 16;

/// A prefix of one log. The default is the empty prefix of any log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// A random number that tells logs of the same name apart. It is 0 before the first command.
    pub(super) log_id: u64,
    /// The number of commands, counted from the token floor of the latest restore.
    pub(super) sequence: u64,
}

/// One position for each log, by name.
pub(super) type Positions = BTreeMap<String, Position>;

impl Position {
    fn is_foreign_to(self, other: Self) -> bool {
        self.log_id != 0 && other.log_id != 0 && self.log_id != other.log_id
    }

    /// Returns whether `other` is not ahead of this position.
    pub(super) fn includes(self, other: Self) -> bool {
        (other.log_id == 0 || other.log_id == self.log_id) && other.sequence <= self.sequence
    }

    /// Returns whether a restore lies between the positions. The later one then says nothing about
    /// whether the earlier one still exists.
    pub(super) fn is_across_restore(self, other: Self) -> bool {
        cluster_id_of(self.sequence) != cluster_id_of(other.sequence)
    }

    /// Returns the later of the positions, or `self` if they are in different logs.
    pub(super) fn join(self, other: Self) -> Self {
        if self.is_foreign_to(other) {
            return self;
        }

        Self {
            log_id: self.log_id.max(other.log_id),
            sequence: self.sequence.max(other.sequence),
        }
    }
}

/// The reason why a replica does not accept a position or a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Rejection {
    /// The replica has not reached the position. It may be lagging.
    Ahead,
    Foreign,
    Lost,
    TooManyLogs,
}

/// The causal metadata of a log. It is part of the replicated state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Frontier {
    pub(super) position: Position,
    /// The latest positions in other logs that the proposers of its commands had seen.
    pub(super) dependencies: Positions,
    /// The sequence numbers before and after each restore. Those in between were lost.
    gaps: Vec<(u64, u64)>,
}

impl Frontier {
    /// Checks that the state includes `position`.
    pub(super) fn check(&self, position: Position) -> Result<(), Rejection> {
        let is_lost = |(last, floor): &(u64, u64)| (last + 1..*floor).contains(&position.sequence);
        if self.position.is_foreign_to(position) {
            Err(Rejection::Foreign)
        } else if !self.position.includes(position) {
            Err(Rejection::Ahead)
        } else if self.gaps.iter().any(is_lost) {
            Err(Rejection::Lost)
        } else {
            Ok(())
        }
    }

    /// Counts a command whose proposer had seen `dependencies`. The first sets the ID of the log.
    pub(super) fn append(&mut self, log_id: u64, dependencies: Positions) -> Result<(), Rejection> {
        let known = &mut self.dependencies;
        let added = dependencies.keys().filter(|log| !known.contains_key(*log));
        // The log itself also counts toward the limit.
        if known.len() + added.count() >= MAX_LOGS {
            return Err(Rejection::TooManyLogs);
        }

        for (log, position) in dependencies {
            let known = known.entry(log).or_default();
            *known = position.join(*known);
        }

        if self.position.log_id == 0 {
            self.position.log_id = log_id;
        }

        self.position.sequence += 1;
        Ok(())
    }

    /// Continues from `floor` after a restore, so that lost positions are never used again.
    pub(super) fn restore(&mut self, floor: u64) {
        if floor > self.position.sequence {
            self.gaps.push((self.position.sequence, floor));
            self.position.sequence = floor;
            // A backup captures each log at a different point, so the restore may have lost these
            // positions. New sessions would inherit them and be rejected.
            self.dependencies.clear();
        }
    }
}
