//! Split-brain resolution: decides whether this side of a network partition must stop.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom_machine::NodeName;
use tokio::time::{Instant, sleep};

use super::{
    MemberState, Membership, MembershipExt, NotAMember, SplitBrainDecision, SplitBrainStrategy,
    SplitBrainStrategyExt,
};

/// How often the member list is checked. Equal to the default probe interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Membership {
    /// Waits until this node is on the losing side of a network partition, which is when `strategy`
    /// decides [`DownSelf`](SplitBrainDecision::DownSelf). The caller must then stop all work that
    /// only one side may do.
    ///
    /// A decision is made once members have been lost and no member has joined, gone or been
    /// suspected for `stable_after`. Before that, a side does not know who belongs to it. 10 s is
    /// enough with a probe interval of 1 s. All nodes must use the same `strategy` and
    /// `stable_after`. If the membership never stabilizes, no decision is made.
    ///
    /// With the default settings, a clean partition and no paused process, this returns at most
    /// `stable_after` plus 17 s after the partition began with up to 10 nodes, and plus 27 s with
    /// up to 100. Both sides keep running until then, so the surviving side must wait that long
    /// before it takes over the work of a member that is down. No strategy is safe in every case:
    /// see [`SplitBrainStrategy`]. Use an election or a lock for work that must never run twice.
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// use greenroom::System;
    /// use greenroom::membership::{SplitBrainStrategy, Membership, NotAMember};
    ///
    /// async fn watch(system: System, membership: Membership) -> Result<(), NotAMember> {
    ///     let strategy = SplitBrainStrategy::keep_majority();
    ///     let stable_after = Duration::from_secs(30);
    ///     membership.wait_for_split_brain_loss(&strategy, stable_after).await?;
    ///     let _ = system.shutdown().await; // A process supervisor then restarts the node.
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`NotAMember`] if this node has left.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: cancelling discards the last stable member list. Call it once, when the
    /// node starts.
    pub async fn wait_for_split_brain_loss(
        &self,
        strategy: &SplitBrainStrategy<NodeName>,
        stable_after: Duration,
    ) -> Result<(), NotAMember> {
        let mut members = BTreeSet::new();
        let mut has_been_stable = false;
        let mut reachable = BTreeSet::new();
        let mut stable_since = Instant::now();

        loop {
            let (current, all_alive) = self.reachable_members().await?;
            if !has_been_stable {
                // A partition soon after the start must find the members that this node has seen.
                members.extend(current.iter().cloned());
            }

            if current != reachable || !all_alive {
                reachable = current;
                stable_since = Instant::now();
            } else if stable_since.elapsed() >= stable_after {
                members = self.exclude_left(members).await?;

                let has_lost_members = !members.is_subset(&reachable);
                if has_lost_members
                    && strategy.decide(&members, &reachable) == SplitBrainDecision::DownSelf
                {
                    return Ok(());
                }

                members.clone_from(&reachable);
                has_been_stable = true;
            }

            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the names of the current members, and whether none of them is suspect.
    async fn reachable_members(&self) -> Result<(BTreeSet<NodeName>, bool), NotAMember> {
        self.query(|gossip, _| {
            let names: BTreeSet<_> = gossip
                .members()
                .map(|member| member.id.name.clone())
                .collect();
            let is_alive = |name| gossip.state(name) == Some(MemberState::Alive);
            let all_alive = names.iter().all(is_alive);
            (names, all_alive)
        })
        .await
    }

    /// Removes the nodes that left gracefully from `members`. They cannot be on the other side of a
    /// partition.
    async fn exclude_left(
        &self,
        mut members: BTreeSet<NodeName>,
    ) -> Result<BTreeSet<NodeName>, NotAMember> {
        self.query(move |gossip, _| {
            members.retain(|name| gossip.state(name) != Some(MemberState::Left));
            members
        })
        .await
    }
}
