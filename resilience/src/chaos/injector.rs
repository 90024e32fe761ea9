//! [`FaultInjector`]: the runtime state of a chaos policy.

use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::config::ChaosConfig;
use super::fault::InjectedFault;
use crate::config_error::ConfigError;

/// A chaos configuration and the random number generator shared by all its calls.
#[derive(Debug)]
pub(crate) struct FaultInjector {
    config: ChaosConfig,
    rng: Mutex<ChaCha8Rng>,
}

impl FaultInjector {
    pub(crate) fn new(config: ChaosConfig, seed: u64) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            config,
            rng: Mutex::new(ChaCha8Rng::seed_from_u64(seed)),
        })
    }

    /// Samples the fault for the next call.
    #[inline(never)]
    pub(crate) fn sample(&self) -> InjectedFault {
        self.config.sample(&mut *self.rng.lock())
    }
}
