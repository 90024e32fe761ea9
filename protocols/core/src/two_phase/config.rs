//! [`Settings`]: how long is waited for what.

use std::time::Duration;

use super::transaction::Presumption;
use crate::exponential_backoff;

/// How long coordinators and participants wait for what.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TwoPhaseConfig {
    /// After so long without an answer somebody is asked again, then after twice as long, and so on
    /// up to 16 times. 100 ms: far longer than an answer takes within a data centre.
    pub resend_interval: Duration,
    /// Who has not voted by then does not have to any more: the transaction is aborted. 5 s, as for
    /// an ask.
    pub prepare_timeout: Duration,
    /// What a coordinator presumes.
    pub presumption: Presumption,
    /// Whether a participant writes nothing down if it votes [`ReadOnly`](super::Vote::ReadOnly)
    /// under presumed abort. Then it can't tell others in doubt that it has not voted, since it may
    /// have forgotten it. Not by default; and who has done so once has to stay with it.
    pub read_only_optimization: bool,
    /// How many transactions a coordinator decides at a time, or a participant takes part in,
    /// before more are refused. 5,000.
    pub max_in_flight: usize,
}

impl Default for TwoPhaseConfig {
    fn default() -> Self {
        Self {
            resend_interval: Duration::from_millis(100),
            prepare_timeout: Duration::from_secs(5),
            presumption: Presumption::Abort,
            read_only_optimization: false,
            max_in_flight: 5_000,
        }
    }
}

impl TwoPhaseConfig {
    /// How long is waited after so many attempts.
    pub(super) fn backoff(&self, attempts: u32) -> Duration {
        exponential_backoff(self.resend_interval, attempts.min(4))
    }
}
