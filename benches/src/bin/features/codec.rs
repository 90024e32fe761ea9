//! Encoding a value for the store, which includes the check that it decodes, and decoding it.

use std::collections::{BTreeMap, HashMap};
use std::future::ready;
use std::sync::Arc;

use greenroom::codec::{self, Stored};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::harness::{Case, Prepared, Side};

pub const CASES: &[Case] = &[
    Case {
        name: "codec_structs",
        sizes: [1, 1_000],
        unit: "structs",
        baseline: "serde_json",
        prepare: |_, size| Box::pin(ready(round_trips(readings(size)))),
    },
    Case {
        name: "codec_enums",
        sizes: [1, 1_000],
        unit: "values",
        baseline: "serde_json",
        prepare: |_, size| Box::pin(ready(round_trips(events(size)))),
    },
    Case {
        name: "codec_map",
        sizes: [10, 10_000],
        unit: "entries",
        baseline: "serde_json",
        prepare: |_, size| Box::pin(ready(round_trips(map(size)))),
    },
    Case {
        name: "codec_bytes",
        sizes: [100, 100_000],
        unit: "bytes",
        baseline: "serde_json",
        prepare: |_, size| Box::pin(ready(round_trips(bytes(size)))),
    },
];

#[derive(Clone, Serialize, Deserialize)]
pub struct Reading {
    device: String,
    sequence: u64,
    celsius: f64,
    is_calibrated: bool,
    labels: BTreeMap<String, String>,
}

pub fn readings(count: u64) -> Vec<Reading> {
    let labels = [("site", "north"), ("floor", "3")];
    let reading = |sequence| Reading {
        device: format!("device-{sequence}"),
        sequence,
        celsius: 20.5,
        is_calibrated: true,
        labels: labels
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
    };
    (0..count).map(reading).collect()
}

#[derive(Serialize, Deserialize)]
enum Event {
    Deposited { cents: u64, reference: Option<u32> },
    Rated(f64),
    Closed,
}

fn events(count: u64) -> Vec<Event> {
    let event = |number: u64| match number % 3 {
        0 => Event::Deposited {
            cents: number * 199,
            reference: Some(7),
        },
        1 => Event::Rated(number as f64 / 7.0),
        _ => Event::Closed,
    };
    (0..count).map(event).collect()
}

fn map(len: u64) -> HashMap<String, u64> {
    (0..len)
        .map(|number| (format!("key-{number}"), number))
        .collect()
}

/// Returns bytes that follow no short pattern.
pub fn bytes(len: u64) -> Vec<u8> {
    let byte = |index: u64| (index.wrapping_mul(index).wrapping_mul(0x9e37_79b9) >> 16) as u8;
    (0..len).map(byte).collect()
}

fn round_trips<T: Serialize + DeserializeOwned + Send + Sync + 'static>(value: T) -> Prepared {
    let value = Arc::new(value);
    let ours = Side::new(Arc::clone(&value), |value, count| async move {
        for _ in 0..count {
            let record = codec::encode(1, &*value)?;
            std::hint::black_box(codec::decode::<T>(&record, 1, |old: Stored<'_>| {
                old.unsupported()
            })?);
        }
        Ok(())
    });

    let baseline = Side::new(value, |value, count| async move {
        for _ in 0..count {
            let text = serde_json::to_vec(&*value)?;
            std::hint::black_box(serde_json::from_slice::<T>(&text)?);
        }
        Ok(())
    });
    Ok([ours, baseline])
}
