//! Common types and schema changes, as two releases of a program declare them.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use chrono::{DateTime, Utc};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Debug, Clone, Serialize, Deserialize)] $item)*};
}

types! {
    #[serde(tag = "type")]
    pub(super) enum Internal { Card { from: IpAddr, amount: Decimal } }
    #[serde(tag = "type", content = "data")]
    pub(super) enum Adjacent { Cash(u32) }
    #[serde(untagged)]
    pub(super) enum Untagged {
        Number(u32),
        Text(String),
        Point { x: u32 },
        Pair { x: u32, y: u32 },
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    pub(super) struct OldKey { region: u8, id: u8 }
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    pub(super) struct NewKey { id: u8 }

    pub(super) enum Plain {
        #[serde(skip)]
        #[expect(dead_code, reason = "it shifts the index of the next variant")]
        Skipped,
        Deposit(u32),
        Std(Duration, usize, Arc<str>, VecDeque<i8>, Bytes, u128),
        Time(SystemTime),
        Libraries(Uuid, DateTime<Utc>, Decimal, Value),
        Recursive(Box<Self>),
        Options(Option<()>, Option<Value>),
        Tagged(Internal, Adjacent, Untagged),
        Flatten { id: u32, #[serde(flatten)] rest: HashMap<String, u32> },
        Sparse {
            #[serde(skip_serializing_if = "Option::is_none")] first: Option<u32>,
            items: Vec<u32>,
            #[serde(skip_serializing_if = "Option::is_none")] last: Option<u32>,
        },
        Transient {
            #[serde(skip)] _cache: u32,
            #[serde(skip_deserializing)] id: u32,
            cents: u32,
        },
        Ambiguous(Untagged),
        WriteOnly { #[serde(rename(serialize = "sum"))] total: u32 },
    }

    pub(super) enum Old {
        Same(Plain),
        Withdrawn(u32),
        Defaulted { cents: u32 },
        Required { cents: u32 },
        Removed { fee: u32, cents: u32 },
        Renamed { note: Option<u32> },
        Signed { cents: u32 },
        Wider { cents: u32 },
        Swapped { from: u32, to: u32 },
        Retired,
        Keyed(BTreeMap<OldKey, u32>),
    }

    pub(super) enum New {
        Same(Plain),
        Refunded(u32),
        Withdrawn(u32),
        Defaulted { #[serde(default)] fee: u32, cents: u32 },
        Required { fee: u32, cents: u32 },
        Removed { cents: u32 },
        Renamed { memo: Option<u32> },
        Signed { cents: i32 },
        Wider { cents: u64 },
        Swapped { to: u32, from: u32 },
        Keyed(BTreeMap<NewKey, u32>),
    }
}

/// Returns each value that the old release writes, with the value or error text that the new
/// release must get when it reads it.
pub(super) fn cases() -> Vec<(Old, Result<New, &'static str>)> {
    let amount = Decimal::new(1999, 2);
    let time = Duration::new(7, 8);
    let card = Internal::Card {
        from: [127, 0, 0, 1].into(),
        amount,
    };

    let types = [
        Plain::Deposit(5),
        Plain::Std(time, 3, "ann".into(), [-1].into(), "ab".into(), u128::MAX),
        Plain::Time(UNIX_EPOCH + time),
        Plain::Libraries(
            Uuid::max(),
            DateTime::UNIX_EPOCH,
            amount,
            json!({"id": [null, 0.5]}),
        ),
        Plain::Recursive(Box::new(Plain::Deposit(1))),
        Plain::Options(Some(()), Some(Value::Null)),
        Plain::Tagged(card, Adjacent::Cash(2), Untagged::Text("3".into())),
        Plain::Flatten {
            id: 1,
            rest: [("extra".into(), 2)].into(),
        },
        Plain::Sparse {
            first: None,
            items: vec![200; 16],
            last: None,
        },
    ];

    let transient = |id| Plain::Transient {
        _cache: id,
        id,
        cents: 5,
    };

    let cents = 101;
    let balances = [1, 2].map(|region| (OldKey { region, id: 7 }, cents));
    let edits = [
        (Old::Same(transient(77)), Ok(New::Same(transient(0)))),
        (Old::Withdrawn(5), Ok(New::Withdrawn(5))),
        (
            Old::Defaulted { cents },
            Ok(New::Defaulted { fee: 0, cents }),
        ),
        (Old::Signed { cents }, Ok(New::Signed { cents: 101 })),
        (Old::Wider { cents }, Ok(New::Wider { cents: 101 })),
        (
            Old::Swapped { from: 1, to: 2 },
            Ok(New::Swapped { from: 1, to: 2 }),
        ),
        (Old::Required { cents }, Err("missing field `fee`")),
        (Old::Removed { fee: 3, cents }, Err("Removed.fee`")),
        (Old::Renamed { note: Some(1) }, Err("Renamed.note`")),
        (Old::Signed { cents: u32::MAX }, Err("Signed.cents`")),
        (Old::Retired, Err("unknown variant `Retired`")),
        (Old::Keyed(balances.into()), Err("<key>.region`")),
    ];

    let unchanged = types.map(|value| (Old::Same(value.clone()), Ok(New::Same(value))));
    unchanged.into_iter().chain(edits).collect()
}

/// Returns values that cannot be encoded or read back, each with a part of its error text.
pub(super) fn unstorable() -> [(Old, &'static str); 3] {
    let deep = (0..300).fold(Plain::Deposit(1), |inner, _| Plain::Recursive(inner.into()));
    [
        (
            Old::Same(Plain::Time(UNIX_EPOCH - Duration::from_secs(1))),
            "Same.Time`",
        ),
        (
            Old::Same(Plain::WriteOnly { total: 1 }),
            "missing field `total`",
        ),
        (Old::Same(deep), "256 levels"),
    ]
}
