//! Fault schedules, either generated from a seed or read from a script.

use std::error::Error;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use serde::Deserialize;
use serde::de::IntoDeserializer;
use serde::de::value::Error as DeError;

use crate::fault::{Fault, FaultKind};

/// A fault and its duration.
#[derive(Debug, Clone, Copy)]
pub struct ScheduledFault {
    pub fault: Fault,
    pub duration: Duration,
}

pub enum FaultSchedule {
    /// An endless sequence of random faults.
    Random(Box<ChaCha8Rng>),
    /// The remaining faults of a script, in reverse order.
    Scripted(Vec<ScheduledFault>),
}

/// The distribution of random faults. `Kill` is three times as likely as any other kind.
const WEIGHTED_KINDS: [FaultKind; 12] = [
    FaultKind::Kill,
    FaultKind::Kill,
    FaultKind::Kill,
    FaultKind::Upgrade,
    FaultKind::Pause,
    FaultKind::Isolate,
    FaultKind::Partition,
    FaultKind::Slow,
    FaultKind::Flood,
    FaultKind::PowerLoss,
    FaultKind::SlowBank,
    FaultKind::BankDown,
];

impl FaultSchedule {
    pub fn from_seed(seed: u64) -> Self {
        Self::Random(Box::new(ChaCha8Rng::seed_from_u64(seed)))
    }

    /// Parses a script with one `FAULT [NODE] SECONDS` per line, such as `kill 3 10` or
    /// `bank-down 5`. Skips blank lines and lines that start with `#`.
    pub fn from_script(text: &str, node_count: usize) -> Result<Self, Box<dyn Error>> {
        let mut faults = Vec::new();
        for (line_number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            let fault = parse(line, node_count).map_err(|error| {
                format!("invalid script line {line_number} ({line:?}): {error}")
            })?;
            faults.push(fault);
        }

        faults.reverse();
        Ok(Self::Scripted(faults))
    }

    /// Returns the next fault, or `None` at the end of a script.
    pub fn next(&mut self, node_count: usize) -> Option<ScheduledFault> {
        match self {
            Self::Scripted(faults) => faults.pop(),
            Self::Random(rng) => {
                let mut sample = |bound: usize| rng.next_u32() as usize % bound;
                let kind = WEIGHTED_KINDS[sample(WEIGHTED_KINDS.len())];
                let node = sample(node_count);

                if !kind.is_supported() {
                    return self.next(node_count);
                }

                let node = kind.targets_node().then_some(node);
                Some(ScheduledFault {
                    fault: Fault { kind, node },
                    duration: Duration::from_millis(3_000 + sample(9_000) as u64),
                })
            }
        }
    }
}

fn parse(line: &str, node_count: usize) -> Result<ScheduledFault, Box<dyn Error>> {
    let words: Vec<_> = line.split_whitespace().collect();
    let (name, node, seconds) = match words[..] {
        [name, seconds] => (name, None, seconds),
        [name, node, seconds] => (name, Some(node.parse()?), seconds),
        _ => return Err("expected `FAULT [NODE] SECONDS`".into()),
    };

    let kind = FaultKind::deserialize(name.into_deserializer())
        .map_err(|error: DeError| error.to_string())?;
    let fault = Fault::new(kind, node, node_count)?;
    let duration = seconds
        .parse()
        .ok()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or("the duration must be a non-negative number of seconds")?;

    Ok(ScheduledFault { fault, duration })
}
