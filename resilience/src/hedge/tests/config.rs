//! Tests of hedge configuration validation and defaults.

use super::*;
use crate::hedge::HedgeConfig;
use crate::retry::RetryBudgetConfig;

#[test]
fn invalid_config_is_rejected() {
    let validate_quantile = |quantile| HedgeConfig::quantile(quantile).validate();
    for quantile in [0.0, -0.5, 0.991, 1.0, f64::INFINITY] {
        assert_eq!(
            validate_quantile(quantile).unwrap_err().key(),
            "hedge.quantile"
        );
    }

    assert!(validate_quantile(f64::NAN).is_err());
    assert_eq!(
        (validate_quantile(0.99), validate_quantile(0.01)),
        (Ok(()), Ok(()))
    );

    let hedge = || HedgeConfig::delay(ms(5));
    for attempts in [0, 1, 6, u32::MAX] {
        assert_eq!(
            hedge().max_attempts(attempts).validate().unwrap_err().key(),
            "hedge.max_attempts"
        );
    }

    assert_eq!(hedge().max_attempts(5).validate(), Ok(()));
    let zero_delay = HedgeConfig::quantile(0.5).min_delay(ms(0));
    assert_eq!(zero_delay.validate().unwrap_err().key(), "hedge.min_delay");
    assert_eq!(
        HedgeConfig::delay(ms(0)).validate().unwrap_err().key(),
        "hedge.delay"
    );

    let ratio = 1.1;
    let budget = hedge().budget(RetryBudgetConfig::ratio(ratio));
    assert_eq!(budget.validate().unwrap_err().key(), "hedge.budget.ratio");

    let empty_budget = RetryBudgetConfig::ratio(0.0).min_per_second(0);
    assert_eq!(
        hedge().budget(empty_budget).validate().unwrap_err().key(),
        "hedge.budget"
    );
}

#[test]
fn defaults_match_documentation() {
    let explicit = HedgeConfig::quantile(0.9).max_attempts(2).min_delay(ms(1));
    assert_eq!(HedgeConfig::quantile(0.9), explicit);
    assert_eq!(
        HedgeConfig::delay(ms(7)).min_delay(ms(9)),
        HedgeConfig::delay(ms(7))
    );
}
