//! [`Statistics`]: the counters and gauges that a component reports about itself.

use std::borrow::Cow;
use std::future::Future;

use serde::{Deserialize, Serialize};

/// A component whose state is described by counters and gauges. Register it with
/// `Inspector::statistics`.
pub trait Statistics: Clone + Send + Sync + 'static {
    /// The kind of component, in the plural, such as `caches`.
    const KIND: &'static str;

    /// Returns the current values, or `None` if the component has stopped.
    fn samples(&self) -> impl Future<Output = Option<Vec<Sample>>> + Send;
}

/// The current value of one metric.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sample {
    /// The name of the metric. As in Prometheus, the name of a counter ends in `_total`, and any
    /// other metric is a gauge.
    pub name: Cow<'static, str>,
    /// The description of the metric. It is not serialized.
    #[serde(skip)]
    pub help: Cow<'static, str>,
    /// The value, in the unit that the name states.
    pub value: u64,
    /// The name and the value of a label, if the component has several samples of this metric.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<(Cow<'static, str>, Cow<'static, str>)>,
}

impl Sample {
    /// Creates a sample of the metric `name`, which `help` describes.
    #[must_use]
    pub const fn new(name: &'static str, help: &'static str, value: u64) -> Self {
        Self {
            name: Cow::Borrowed(name),
            help: Cow::Borrowed(help),
            value,
            label: None,
        }
    }
}

/// Builds a `Vec` of [`Sample`]s from `"name" => value` pairs, whose doc comments are their
/// descriptions. A value is an unsigned integer or a `bool`.
#[doc(hidden)]
#[macro_export]
macro_rules! __samples {
    ($($(#[doc = $help:literal])+ $name:literal => $value:expr,)+) => {
        vec![$($crate::internal::Sample::new(
            $name,
            concat!($($help),+).trim_ascii_start(),
            $crate::internal::sample_value($value),
        )),+]
    };
}
pub use __samples as samples;

#[doc(hidden)]
pub fn sample_value(value: impl TryInto<u64>) -> u64 {
    value.try_into().unwrap_or(u64::MAX)
}
