//! A consistency checker for the event stream of one node.

use std::collections::BTreeMap;

use super::*;

/// A membership view rebuilt from one node's events. Panics if a member joins while present,
/// departs while absent, or returns with a generation that has already departed.
#[derive(Debug, Default)]
pub(super) struct EventChecker {
    /// The boot count of the observed process.
    boot_count: u32,
    active: BTreeMap<NodeName, MemberId>,
    departed: Vec<MemberId>,
}

impl EventChecker {
    /// Creates a checker for a node that starts with the members `ids`.
    pub(super) fn with_members(ids: impl IntoIterator<Item = MemberId>) -> Self {
        let active = ids.into_iter().map(|id| (id.name.clone(), id));
        Self {
            boot_count: 1,
            active: active.collect(),
            departed: Vec::new(),
        }
    }

    /// Checks and applies `event`. A change of `boot_count` resets the view.
    pub(super) fn observe<A: std::fmt::Debug>(
        &mut self,
        boot_count: u32,
        event: &MembershipEvent<A>,
    ) {
        if boot_count != self.boot_count {
            *self = Self {
                boot_count,
                ..Self::default()
            };
        }

        match event {
            MembershipEvent::Joined(member) => {
                assert!(
                    !self.departed.contains(&member.id),
                    "departed generation joined again: {event:?}"
                );

                let previous = self
                    .active
                    .insert(member.id.name.clone(), member.id.clone());
                assert_eq!(previous, None, "{event:?}");
            }
            MembershipEvent::Down(members) => members
                .iter()
                .for_each(|member| self.remove_member(&member.id)),
            MembershipEvent::Left(member) => self.remove_member(&member.id),
            MembershipEvent::Updated(member) => {
                let id = member.id.clone();
                let previous = self.active.insert(id.name.clone(), id);
                let is_continued =
                    |old: MemberId| old.is_same_process(&member.id) && old <= member.id;
                assert!(previous.is_some_and(is_continued), "{event:?}");
            }
            MembershipEvent::Suspect(member) | MembershipEvent::Refuted(member) => {
                assert_eq!(
                    self.active.get(&member.id.name),
                    Some(&member.id),
                    "{event:?}"
                );
            }
            // A new generation has declared nobody down.
            MembershipEvent::Rejoining(_) => self.departed.clear(),
            // A broadcast may arrive after its sender has departed.
            MembershipEvent::BroadcastReceived(..)
            | MembershipEvent::Refused(..)
            | MembershipEvent::Malformed(..)
            | MembershipEvent::NameConflict(_)
            | MembershipEvent::LeaveCompleted => {}
        }
    }

    fn remove_member(&mut self, id: &MemberId) {
        assert_eq!(self.active.remove(&id.name).as_ref(), Some(id));
        self.departed.push(id.clone());
    }
}
