//! [`Told`]: who is there, by what a node has told alone.

use std::collections::BTreeMap;

use super::*;

/// Who is there to a node, by its events alone. It panics when these make no sense: who joins was
/// not there, who goes was, and no life of a node comes back after it was gone.
#[derive(Debug, Default)]
pub(super) struct EventChecker {
    /// Its process.
    boot_count: u32,
    active: BTreeMap<NodeName, MemberId>,
    departed: Vec<MemberId>,
}

impl EventChecker {
    /// To a node that knew these from the beginning.
    pub(super) fn with_members(ids: impl IntoIterator<Item = MemberId>) -> Self {
        let active = ids.into_iter().map(|id| (id.name.clone(), id));
        Self {
            boot_count: 1,
            active: active.collect(),
            departed: Vec::new(),
        }
    }

    /// This process of the node tells something. A new one knows nothing of the one before.
    pub(super) fn observe<A: std::fmt::Debug>(&mut self, boot_count: u32, event: &Event<A>) {
        if boot_count != self.boot_count {
            *self = Self {
                boot_count,
                ..Self::default()
            };
        }
        match event {
            Event::Joined(member) => {
                assert!(
                    !self.departed.contains(&member.id),
                    "resurrected: {event:?}"
                );
                let previous = self
                    .active
                    .insert(member.id.name.clone(), member.id.clone());
                assert_eq!(previous, None, "{event:?}");
            }
            Event::Down(members) => members
                .iter()
                .for_each(|member| self.remove_member(&member.id)),
            Event::Left(member) => self.remove_member(&member.id),
            Event::Suspect(member) | Event::Refuted(member) | Event::Updated(member) => {
                assert_eq!(
                    self.active.get(&member.id.name),
                    Some(&member.id),
                    "{event:?}"
                );
            }
            // Its next life knows nothing of what this one thought of others.
            Event::Rejoining(_) => {
                assert!(self.active.is_empty());
                self.departed.clear();
            }
            // What somebody said before it went may be heard after that.
            Event::BroadcastReceived(..)
            | Event::Refused(..)
            | Event::Malformed(..)
            | Event::NameConflict(_)
            | Event::LeaveCompleted => {}
        }
    }

    fn remove_member(&mut self, id: &MemberId) {
        assert_eq!(self.active.remove(&id.name).as_ref(), Some(id));
        self.departed.push(id.clone());
    }
}
