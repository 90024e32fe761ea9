//! Counts allocations per operation, separately from the timed rounds.

use allocation_counter::{AllocationInfo, measure};
use serde_json::{Value, json};

use crate::measurement::{BoxError, RoundResult};
use crate::scenario::Load;
use crate::systems::RoundFn;

/// The number of allocations and of allocated bytes per operation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Allocations {
    pub(crate) blocks: f64,
    pub(crate) bytes: f64,
}

impl Allocations {
    /// Counts allocations as the difference between rounds of 4,000 and 2,000 operations, which
    /// excludes one-time allocations. Runs on the current thread, because counting is per thread.
    pub(crate) fn count(round: &RoundFn) -> Result<Self, BoxError> {
        let [short, long] = [2_000, 4_000].map(|count| Load::new(count).expect("count is even"));
        count_round(round, short)?;
        let short_info = count_round(round, short)?;
        let long_info = count_round(round, long)?;
        let calls = (long.count() - short.count()) as f64;
        let per_op = |long: u64, short: u64| long.saturating_sub(short) as f64 / calls;
        Ok(Self {
            blocks: per_op(long_info.count_total, short_info.count_total),
            bytes: per_op(long_info.bytes_total, short_info.bytes_total),
        })
    }

    /// Serializes the counts as the JSON line that a round's child process prints.
    pub(crate) fn to_line(self) -> String {
        let Self { blocks, bytes } = self;
        json!({ "allocs_per_op": blocks, "bytes_per_op": bytes }).to_string()
    }

    /// Parses the output of [`Allocations::to_line`].
    pub(crate) fn from_line(line: &str) -> Result<Self, BoxError> {
        let value: Value = serde_json::from_str(line)?;
        match (
            value["allocs_per_op"].as_f64(),
            value["bytes_per_op"].as_f64(),
        ) {
            (Some(blocks), Some(bytes)) => Ok(Self { blocks, bytes }),
            _ => Err(format!("invalid allocation counts: {line}").into()),
        }
    }
}

fn count_round(round: &RoundFn, load: Load) -> Result<AllocationInfo, BoxError> {
    let mut result: RoundResult = Err("the round did not run".into());
    let info = measure(|| result = run_on_current_thread(round, load));
    result?;
    Ok(info)
}

fn run_on_current_thread(round: &RoundFn, load: Load) -> RoundResult {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(round(load))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measurement::Measurement;

    #[test]
    fn counts_per_operation_allocations_but_not_one_time_ones() {
        let round: RoundFn = Box::new(|load| {
            Box::pin(async move {
                let _once = vec![0_u8; 1_000];
                for value in load.values() {
                    drop(std::hint::black_box(Box::new(value)));
                }
                Ok(Measurement::time(std::time::Duration::ZERO, load.count()))
            })
        });

        let allocations = Allocations::count(&round).expect("the round succeeds");
        assert_eq!((allocations.blocks, allocations.bytes), (1.0, 8.0));

        let parsed = Allocations::from_line(&allocations.to_line());
        assert_eq!(parsed.expect("`to_line` output parses"), allocations);
    }
}
