//! [`FaultInjector`]: chaos at work, with the generator that its calls share.

use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::config::{ChaosConfig, ChaosConfigError};
use super::fault::InjectedFault;

/// What the calls through one chaos policy share.
#[derive(Debug)]
pub(crate) struct FaultInjector {
    config: ChaosConfig,
    rng: Mutex<ChaCha8Rng>,
}

impl FaultInjector {
    pub(crate) fn new(config: ChaosConfig, seed: u64) -> Result<Self, ChaosConfigError> {
        config.validate()?;
        Ok(Self {
            config,
            rng: Mutex::new(ChaCha8Rng::seed_from_u64(seed)),
        })
    }

    /// What is done to the next call.
    #[inline(never)]
    pub(crate) fn sample(&self) -> InjectedFault {
        self.config.sample(&mut *self.rng.lock())
    }
}
