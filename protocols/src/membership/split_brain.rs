//! What a node finds out when its cluster has fallen apart: whether its part has to stop.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom_machine::NodeName;
use tokio::time::{Instant, sleep};

use super::{MemberState, Membership, NotAMember, SplitBrainDecision, SplitBrainStrategy};

/// How often it looks: as often as a node asks others whether they are there.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Membership {
    /// Waits until this node has to stop what only one part of a cluster may do, since by this
    /// choice its part [leaves](Verdict::Leave).
    ///
    /// It decides when members were lost, and nobody has come, gone or been suspected for as long
    /// as `still`: before that a part does not know who is in it. Half a minute is enough for ten
    /// nodes, each of which asks another one each second. All need the same time, and the same
    /// choice. Where somebody always comes or goes, nothing is ever decided.
    ///
    /// Until then both parts go on, as they do before anybody notices. So whoever takes over from
    /// those who are lost waits for that time as well, and for longer. And no choice is a proof:
    /// see [`partition`](greenroom_protocols_core::partition), and for what must never be done
    /// twice take a [log](crate::log).
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// use greenroom::System;
    /// use greenroom_protocols::membership::{SplitBrainStrategy, Membership, NotAMember};
    ///
    /// async fn watch(system: System, membership: Membership) -> Result<(), NotAMember> {
    ///     let half_a_minute = Duration::from_secs(30);
    ///     membership.lost_split_brain(&SplitBrainStrategy::keep_majority(), half_a_minute).await?;
    ///     let _ = system.shutdown().await; // And something starts the process again.
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`NotAMember`], once the node has left.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it forgets who was there before. Call it once, when the node begins.
    pub async fn lost_split_brain(
        &self,
        strategy: &SplitBrainStrategy<NodeName>,
        stable_after: Duration,
    ) -> Result<(), NotAMember> {
        let mut members = BTreeSet::new();
        let mut reachable = BTreeSet::new();
        let mut stable_since = Instant::now();
        loop {
            let (current, all_alive) = self.reachable_members().await?;
            if current != reachable || !all_alive {
                (reachable, stable_since) = (current, Instant::now());
            } else if stable_since.elapsed() >= stable_after {
                members = self.exclude_left(members).await?;
                let none_lost = members.is_subset(&reachable);
                if !none_lost
                    && strategy.decide(&members, &reachable) == SplitBrainDecision::DownSelf
                {
                    return Ok(());
                }
                members.clone_from(&reachable);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Who is there, and whether nobody of them is suspected.
    async fn reachable_members(&self) -> Result<(BTreeSet<NodeName>, bool), NotAMember> {
        self.query(|gossip, _| {
            let names = gossip.members().map(|member| member.id.name.clone());
            let names: BTreeSet<_> = names.collect();
            let is_alive = |name| gossip.state(name) == Some(MemberState::Alive);
            let all_alive = names.iter().all(is_alive);
            (names, all_alive)
        })
        .await
    }

    /// These, but for those who have taken their leave: nobody has to wonder where they are.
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
