//! [`Runs`]: numbers choreographed sagas, and knows which have ended.
//!
//! An idempotency key lists the open runs, so that an `IdempotencyTable` can forget the others.

use greenroom::{Failure, System};
use greenroom_protocols_core::saga::IdempotencyKey;
use serde::{Deserialize, Serialize};

use super::entry::{Entry, EntryCommand};
use crate::entity::context::EntityContext;
use crate::entity::definition::{CommandTarget, DurableEntity, NoEvents, Output};
use crate::saga::idempotency_keys::{Executor, join_closest_ranges};
use crate::sagas::bucket_of;

/// The low bits of a number, which count within one cluster. The cluster ID is above them, so that
/// a restored cluster does not reuse the keys of sagas that started after its backup.
const NUMBER_BITS: u32 = 48;

pub(super) struct Runs {
    system: System,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct OpenRuns {
    executor: String,
    next: u64,
    /// Ascending, each without its second number. The sagas that an outage holds up form one range.
    ranges: Vec<(u64, u64)>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum RunsCommand {
    Open { entry: String },
    Close { run: u64 },
}

impl OpenRuns {
    /// Returns the key of a new run, without a step.
    fn open(&mut self, cluster_id: u8) -> IdempotencyKey {
        let run = self.next.max(u64::from(cluster_id) << NUMBER_BITS);
        self.next = run + 1;

        let mut open_below_watermark = self.ranges.clone();
        join_closest_ranges(&mut open_below_watermark);

        match self.ranges.last_mut() {
            Some((_, end)) if *end == run => *end += 1,
            _ => self.ranges.push((run, run + 1)),
        }

        IdempotencyKey {
            executor: self.executor.clone(),
            saga: run,
            run,
            watermark: run,
            open_below_watermark,
            ..IdempotencyKey::default()
        }
    }

    fn close(&mut self, run: u64) {
        let index = self.ranges.partition_point(|(_, end)| *end <= run);
        if let Some(&(start, end)) = self.ranges.get(index)
            && start <= run
        {
            let parts = [(start, run), (run + 1, end)].into_iter();
            let parts = parts.filter(|(start, end)| start < end);
            self.ranges.splice(index..=index, parts);
        }
    }
}

impl Runs {
    pub(super) fn new(system: &System) -> Self {
        let system = system.clone();
        Self { system }
    }

    pub(super) fn key(choreography: &str, id: &str) -> String {
        format!("{choreography}-{}", bucket_of(id))
    }
}

impl DurableEntity for Runs {
    const NAME: &'static str = "greenroom.choreographies.runs";

    type Key = String;
    type State = OpenRuns;
    type Event = NoEvents;
    type ProjectedState = !;
    type Command = RunsCommand;

    fn apply(_: &mut OpenRuns, _: &NoEvents) {}

    fn describe(command: &RunsCommand) -> &'static str {
        match command {
            RunsCommand::Open { .. } => "Open",
            RunsCommand::Close { .. } => "Close",
        }
    }

    async fn dispatch(
        &mut self,
        command: RunsCommand,
        ctx: &mut EntityContext<Self>,
    ) -> Result<Output, Failure> {
        match command {
            RunsCommand::Open { entry } => {
                if ctx.state().executor.is_empty() {
                    ctx.state_mut().executor = Executor::new_name(&self.system, ctx.key());
                }

                let cluster_id = ctx.cluster_id();
                let key = ctx.state_mut().open(cluster_id);
                ctx.send::<Entry>(&entry)
                    .call_command::<()>(EntryCommand::Numbered(key));
            }
            RunsCommand::Close { run } => ctx.state_mut().close(run),
        }

        Output::new(Self::REPLY_VERSION, &(), None)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn key_lists_exactly_the_open_runs() {
        let mut runs = OpenRuns::default();
        let mut model = BTreeSet::new();

        for round in 0..200 {
            let key = runs.open(round / 100);
            let listed = key.open_below_watermark.iter();
            let listed: BTreeSet<u64> = listed.flat_map(|(start, end)| *start..*end).collect();
            assert_eq!(listed, model);
            assert_eq!(key.run >> NUMBER_BITS, u64::from(round / 100));
            assert!(model.insert(key.run));

            if let Some(&run) = model.iter().nth(usize::from(round) * 7 % 13) {
                model.remove(&run);
                runs.close(run);
            }
        }
    }
}
