//! How a Raft replica finds damage in its files, and has its state replaced.
//!
//! # Design
//!
//! A replica asks for a repair at the first damage, while the others still have an intact copy. If
//! none has, or the disk has no room for a second copy, it goes on as long as it can apply
//! commands, so that one block does not stop all entities.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use greenroom::{ActorResult, Failure, Reply};
use greenroom_protocols_core::raft::{Input, Integrity, MemberKind, Raft};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::io::{Background, ReplicaContext, ReplicaHost};
use crate::replicated_log::any_state::AnyState;
use crate::replicated_log::error::ProposeError;
use crate::replicated_log::raft::verification::VerificationConfig;
use crate::replicated_log::snapshot::damage::Damage;
use crate::replicated_log::snapshot::directory::SnapshotId;

const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

pub(super) type VerifyReply = Reply<Result<u64, ProposeError>>;

/// The damage of a replica, and its search for more.
pub(crate) struct Repair {
    damage: Option<Damage>,
    /// Whether Raft applies no entries to this state any more, because another will replace it.
    is_replacing: bool,
    /// Whether the disk is too full to receive a snapshot.
    pub(super) lacks_room: bool,
    /// The bytes that a repair must leave free on the disk.
    disk_reserve: u64,
    /// The number of times that the state has been replaced, with or without damage.
    generation: u64,
    config: VerificationConfig,
    /// The end of the last pass in the background, or `None` during one.
    idle_since: Option<Instant>,
    reminders: WarningLimiter,
    pub(crate) repairs: u64,
    pub(crate) verified_bytes: u64,
}

/// The end of a pass over the files.
pub(crate) struct Verified {
    generation: u64,
    /// The outer error means that the files were not read.
    result: Result<Result<u64, Damage>, ProposeError>,
    /// `None` for a pass in the background.
    reply: Option<VerifyReply>,
}

impl Repair {
    pub(crate) fn new(
        config: VerificationConfig,
        disk_reserve: u64,
        damage: Option<Damage>,
    ) -> Self {
        Self {
            damage,
            is_replacing: false,
            lacks_room: false,
            disk_reserve,
            generation: 0,
            config,
            idle_since: Some(Instant::now()),
            reminders: WarningLimiter::new(REMINDER_INTERVAL),
            repairs: 0,
            verified_bytes: 0,
        }
    }

    pub(crate) const fn is_damaged(&self) -> bool {
        self.damage.is_some()
    }

    /// Returns whether no command may be applied to the state.
    pub(super) fn is_state_lost(&self) -> bool {
        self.damage
            .as_ref()
            .is_some_and(|damage| !damage.is_state_valid)
    }

    /// Returns the error for a read, if another replica must serve it.
    pub(super) fn refusal(&self) -> Option<ProposeError> {
        let damage = self.damage.as_ref()?;
        if damage.is_state_valid && !self.is_replacing {
            return None;
        }

        Some(ProposeError::Damaged(damage.to_string()))
    }

    /// Records `damage`. The first reason is kept, but any later damage can invalidate the state.
    pub(super) fn record(&mut self, damage: Damage) {
        match &mut self.damage {
            Some(first) => first.is_state_valid &= damage.is_state_valid,
            None => self.damage = Some(damage),
        }
    }

    /// Records the damage that `state` reports, and returns any other error.
    pub(super) fn check(&mut self, state: &dyn AnyState) -> io::Result<()> {
        if let Err(error) = state.check() {
            self.record(error.downcast()?);
        }
        Ok(())
    }

    /// Returns whether the new state has replaced a damaged one.
    pub(super) fn on_restored(&mut self) -> bool {
        let was_damaged = self.damage.take().is_some();
        self.is_replacing = false;
        self.lacks_room = false;
        self.generation += 1;
        self.reminders = WarningLimiter::new(REMINDER_INTERVAL);
        if was_damaged {
            self.repairs += 1;
        }

        was_damaged
    }
}

/// Returns whether another member can become the leader, and send its state.
pub(crate) fn has_other_voter(raft: &Raft<Bytes>) -> bool {
    let mut members = raft.configuration().members();
    members.any(|(replica, kind)| kind == MemberKind::Voter && replica != raft.id())
}

impl ReplicaHost {
    /// Returns whether Raft has installed a snapshot that has not replaced the state yet.
    fn awaits_restore(&self, raft: &Raft<Bytes>) -> bool {
        raft.snapshot_index() > self.applied_index
    }

    pub(super) fn observe_repair(&mut self, raft: &Raft<Bytes>) {
        if self.repair.is_damaged() {
            self.repair.is_replacing = raft.is_awaiting_repair() || self.awaits_restore(raft);
            self.reject_waiting_reads();
        }
    }

    /// Returns the input that tells Raft of the damage, if that has changed.
    pub(super) fn report_damage(
        &mut self,
        raft: &Raft<Bytes>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        if self.awaits_restore(raft) {
            return Ok(None);
        }

        let missing = if self.repair.is_damaged() {
            self.missing_room()
        } else {
            0
        };
        let repair = &mut self.repair;
        repair.lacks_room = missing > 0;

        let integrity = match &repair.damage {
            None => Integrity::Intact,
            Some(damage) if damage.is_state_valid => Integrity::Damaged {
                wants_repair: !repair.lacks_room,
            },
            Some(_) if has_other_voter(raft) => Integrity::Lost,
            Some(damage) => return Err(damage.clone().into()),
        };

        if let Some(damage) = &repair.damage
            && repair.reminders.admit().is_some()
        {
            let log = &*self.logger.group;
            logging::error!(log, %damage, "the state of the replica is damaged");

            if repair.lacks_room && has_other_voter(raft) {
                let missing_mib = missing.div_ceil(1 << 20);
                logging::error!(
                    log,
                    missing_mib,
                    "the repair waits for room; enlarge the disk"
                );
            }
        }

        Ok((integrity != raft.integrity()).then_some(Input::SetIntegrity(integrity)))
    }

    /// Returns how many more bytes must be free to receive a snapshot next to the damaged state.
    /// The journal could not survive a disk that fills up.
    fn missing_room(&self) -> u64 {
        let state = self.journal.state();
        let own = state
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.length());
        let needed = match &state.partial_snapshot {
            Some(partial) if partial.snapshot.last_included.index > self.applied_index => partial
                .snapshot
                .length()
                .saturating_sub(partial.digest.length),
            _ => own,
        };

        let available = fs4::available_space(&self.snapshots.store.scratch_directory);
        let needed = needed.saturating_add(self.repair.disk_reserve);
        needed.saturating_sub(available.unwrap_or(u64::MAX))
    }

    pub(super) fn reject_waiting_reads(&mut self) {
        if let Some(error) = self.repair.refusal() {
            self.pending.reject_waiting_reads(&error);
        }
    }

    pub(super) fn verify_if_due(&mut self, ctx: &mut ReplicaContext) -> ActorResult {
        let has_disk = self.snapshots.store.journal.is_blocking();
        let repair = &mut self.repair;
        let has_rested = |since: Instant| since.elapsed() >= repair.config.interval;
        if has_disk && repair.idle_since.is_some_and(has_rested) {
            repair.idle_since = None;
            self.verify(None, ctx)?;
        }

        Ok(())
    }

    /// Starts a pass over the files. It runs at full speed if a client waits for the `reply`.
    pub(super) fn verify(
        &mut self,
        reply: Option<VerifyReply>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        let (sender, tables) = oneshot::channel();
        let list = |state: Result<&dyn AnyState, _>| drop(sender.send(state.map(AnyState::files)));
        self.read_at(0, Box::new(list));

        let snapshot = self.journal.state().snapshot.as_deref().map(SnapshotId::of);
        let store = self.snapshots.store.clone();
        let rate = reply
            .is_none()
            .then_some(self.repair.config.bytes_per_second);
        let generation = self.repair.generation;

        let pass = async move {
            let tables = tables.await.map_err(|_| ProposeError::Stopped)??;
            store.verify(snapshot, tables, rate).await.map_err(|error| {
                logging::warn!(%error, "cannot verify the files of a replica");
                ProposeError::Overloaded
            })
        };

        ctx.pipe_until_stop(pass, move |result| {
            Background::into_message(result.map(|result| {
                Background::Verified(Verified {
                    generation,
                    result,
                    reply,
                })
            }))
        })?;

        Ok(())
    }

    pub(super) fn on_verified(&mut self, verified: Verified) {
        let repair = &mut self.repair;
        let is_current = verified.generation == repair.generation;
        let result = match verified.result {
            Ok(Ok(bytes)) => {
                repair.verified_bytes += bytes;

                // A later snapshot may have replaced the damaged file.
                if !repair.is_state_lost() && !repair.is_replacing {
                    repair.damage = None;
                }
                Ok(bytes)
            }
            Ok(Err(damage)) => {
                let error = ProposeError::Damaged(damage.to_string());
                if is_current {
                    repair.record(damage);
                    self.snapshots.schedule.expedite();
                }
                Err(error)
            }
            Err(error) => Err(error),
        };

        match verified.reply {
            Some(reply) => reply.send(result),
            None => repair.idle_since = Some(Instant::now()),
        }
    }
}
