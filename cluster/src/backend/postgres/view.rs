//! [`View`]: what a node has seen of the members and leaders, and what follows from it. It does no
//! I/O and reads no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_protocols::Health;
use greenroom_protocols::replicated_log::external::{ClusterRows, LeaderRow, MemberRow};
use tokio::time::Instant;

/// For how many TTLs the row of a member stays after its last round.
const RETENTION_TTLS: u32 = 3;

#[derive(Debug)]
pub(super) struct View {
    /// The process and the TTL of this node.
    process: i64,
    ttl: Duration,
    members: BTreeMap<i64, Seen<MemberRow>>,
    leaders: BTreeMap<String, Seen<LeaderRow>>,
    /// When the latest rows arrived.
    read_at: Instant,
    /// Since when the rows have arrived without a gap.
    connected_since: Instant,
}

/// A row, and when this node first saw it with its version.
#[derive(Debug)]
struct Seen<T> {
    row: T,
    since: Instant,
}

impl View {
    pub(super) const fn new(process: i64, ttl: Duration, now: Instant) -> Self {
        Self {
            process,
            ttl,
            members: BTreeMap::new(),
            leaders: BTreeMap::new(),
            read_at: now,
            connected_since: now,
        }
    }

    /// Returns a log whose election in `rows` is older than what this node has seen.
    pub(super) fn regressed_log(&self, rows: &ClusterRows) -> Option<&str> {
        let (log, _) = self.leaders.iter().find(|(log, seen)| {
            let stored = rows.leaders.get(*log);
            stored.is_none_or(|stored| stored.version < seen.row.version)
        })?;
        Some(log)
    }

    /// Records the `rows` that have arrived `now`. Returns the members that were removed.
    pub(super) fn update(&mut self, rows: ClusterRows, now: Instant) -> Vec<MemberRow> {
        // The database or this node has stalled. The others may have had no chance to renew.
        if !self.is_current(now) {
            self.connected_since = now;
        }
        self.read_at = now;

        replace(&mut self.leaders, rows.leaders, now, |row| row.version);
        replace(&mut self.members, rows.members, now, |row| row.version)
    }

    /// Forgets the leaders. Only a round that has written is certain to have read replicated rows.
    pub(super) fn forget_leaders(&mut self) {
        self.leaders.clear();
    }

    /// Returns whether the rounds of this node are succeeding.
    pub(super) fn is_current(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.read_at) <= self.ttl / 2
    }

    /// Returns for how long the rounds have been succeeding.
    pub(super) fn connected_for(&self) -> Duration {
        self.read_at - self.connected_since
    }

    /// Returns for how long a row has stayed the same although its owner could have changed it.
    fn age<T>(&self, seen: &Seen<T>) -> Duration {
        self.read_at - seen.since.max(self.connected_since)
    }

    /// Returns all rows of members, including this node's.
    pub(super) fn members(&self) -> impl Iterator<Item = &MemberRow> {
        self.members.values().map(|seen| &seen.row)
    }

    fn others(&self) -> impl Iterator<Item = &Seen<MemberRow>> {
        let members = self.members.values();
        members.filter(|seen| seen.row.process != self.process)
    }

    /// Returns the other members that have neither left nor expired.
    pub(super) fn running(&self) -> impl Iterator<Item = &MemberRow> {
        self.others()
            .filter(|seen| !seen.row.has_left && self.age(seen) < seen.row.ttl)
            .map(|seen| &seen.row)
    }

    /// Returns the versions of the members to remove: those that have long been silent, and the
    /// expired predecessors of the node `own_name`.
    pub(super) fn dead(&self, own_name: &str) -> BTreeMap<i64, i64> {
        let is_dead = |seen: &&Seen<MemberRow>| {
            let is_predecessor = seen.row.id.name() == own_name && !seen.row.has_left;
            let ttls = if is_predecessor { 1 } else { RETENTION_TTLS };
            self.age(seen) >= seen.row.ttl * ttls
        };

        let dead = self.others().filter(is_dead);
        dead.map(|seen| (seen.row.process, seen.row.version))
            .collect()
    }

    /// Returns the leader of `log`, unless it has resigned or expired.
    pub(super) fn leader(&self, log: &str) -> Option<&LeaderRow> {
        let seen = self.leaders.get(log)?;
        let is_held = seen.row.process.is_some() && self.age(seen) < seen.row.ttl;
        is_held.then_some(&seen.row)
    }

    /// Returns the version that a claim of `log` must find.
    pub(super) fn version_of(&self, log: &str) -> i64 {
        self.leaders.get(log).map_or(0, |seen| seen.row.version)
    }

    /// Returns whether this node should leave `log` to another one, if it has `health`.
    pub(super) fn yields(&self, log: &str, health: Health) -> bool {
        self.others().any(|Seen { row, since }| {
            let is_renewing = !row.has_left && self.read_at - *since < row.ttl / 2;
            let other = row.healths.get(log);
            is_renewing && other.is_some_and(|other| health.yields_to(*other))
        })
    }
}

/// Replaces the `known` rows with `rows`, and returns those that are gone.
fn replace<K: Ord, T>(
    known: &mut BTreeMap<K, Seen<T>>,
    rows: BTreeMap<K, T>,
    now: Instant,
    version: impl Fn(&T) -> i64,
) -> Vec<T> {
    let mut previous = std::mem::take(known);
    for (key, row) in rows {
        let since = match previous.remove(&key) {
            Some(seen) if version(&seen.row) == version(&row) => seen.since,
            _ => now,
        };
        known.insert(key, Seen { row, since });
    }

    previous.into_values().map(|seen| seen.row).collect()
}

#[cfg(test)]
mod tests {
    use greenroom_machine::NodeGeneration;
    use greenroom_protocols::membership::MemberId;

    use super::*;

    const TTL: Duration = Duration::from_secs(4);
    const LOG: &str = "locks";

    /// Returns the tables in which the other node is the leader, and has run `version` rounds.
    fn rows(version: i64) -> ClusterRows {
        let member = MemberRow {
            process: 2,
            id: MemberId {
                name: "other".parse().unwrap(),
                generation: NodeGeneration::new(1, 0, 0),
            },
            address: String::new(),
            public_key: Vec::new(),
            settings: String::new(),
            ttl: TTL,
            version,
            healths: [(LOG.to_owned(), Health::Healthy)].into(),
            has_left: false,
        };
        let leader = LeaderRow {
            process: Some(2),
            name: "other".to_owned(),
            ttl: TTL,
            term: 1,
            version,
        };

        ClusterRows {
            members: [(2, member)].into(),
            leaders: [(LOG.to_owned(), leader)].into(),
        }
    }

    /// Returns the view after reading each version at its second.
    fn view_after(reads: impl IntoIterator<Item = (u64, i64)>) -> View {
        let start = Instant::now();
        let mut view = View::new(1, TTL, start);
        for (second, version) in reads {
            view.update(rows(version), start + Duration::from_secs(second));
        }
        view
    }

    #[test]
    fn row_expires_only_after_a_ttl_without_a_gap() {
        let silent = |seconds: std::ops::RangeInclusive<u64>| seconds.map(|second| (second, 1));
        let cases: [(Vec<_>, _, _); _] = [
            (silent(0..=3).collect(), false, false),
            (silent(0..=4).collect(), true, false),
            (silent(0..=12).collect(), true, true),
            (
                silent(0..=3).chain([(4, 2), (5, 2)]).collect(),
                false,
                false,
            ),
            // The database has stalled for the owner too.
            (silent(0..=1).chain(silent(60..=63)).collect(), false, false),
            (silent(0..=1).chain(silent(60..=64)).collect(), true, false),
        ];

        for (reads, has_expired, is_dead) in cases {
            let view = view_after(reads.clone());
            assert_eq!(view.leader(LOG).is_none(), has_expired, "{reads:?}");
            assert_eq!(view.running().count() == 0, has_expired, "{reads:?}");
            assert_eq!(view.dead("own").len() == 1, is_dead, "{reads:?}");
            assert_eq!(view.dead("other").len() == 1, has_expired, "{reads:?}");
        }
    }

    #[test]
    fn only_a_member_that_renews_is_a_successor() {
        assert!(view_after([(0, 1), (1, 2)]).yields(LOG, Health::Impaired));
        assert!(!view_after([(0, 1), (1, 2)]).yields(LOG, Health::Suspect));
        assert!(!view_after([(0, 1), (1, 2)]).yields("another log", Health::Withdrawn));
        assert!(!view_after([(0, 1), (60, 1)]).yields(LOG, Health::Withdrawn));
    }

    #[test]
    fn older_or_missing_election_is_a_regression() {
        let view = view_after([(0, 5)]);
        assert_eq!(view.regressed_log(&rows(5)), None);
        assert_eq!(view.regressed_log(&rows(4)), Some(LOG));
        assert_eq!(view.regressed_log(&ClusterRows::default()), Some(LOG));
    }
}
