//! Edge cases of the codec. `durable/tests` tests everyday types in every store.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;
use std::net::SocketAddr;

use serde::Deserialize;
use serde_json::{Value, json};

use super::*;

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Debug, PartialEq, Serialize, Deserialize)] $item)*};
}

types! {
    #[serde(tag = "type")]
    enum Tagged<T> { Item { value: T } }
    struct Flat<T> { #[serde(flatten)] inner: T }
    #[serde(tag = "type")]
    struct Labelled { id: u8 }
    #[serde(untagged)]
    enum Ambiguous { Short { x: u8 }, Long { x: u8, y: u8 } }
    struct Note { note: Option<u8> }
    struct Aliased { #[serde(alias = "memo")] note: Option<u8> }
    enum Event { Opened { #[serde(default)] by: u8 } }
    struct Chain(Option<Box<Self>>);
    struct Byte(u8);
    struct Sparse { #[serde(skip_serializing_if = "Option::is_none")] note: Option<u8> }
    struct Wallet { #[serde(default = "no_money")] funds: Value }
    enum Merged { #[serde(alias = "Old")] New(Value), #[serde(alias = "Paid")] Settled(Note) }
    #[derive(Eq, Hash)]
    #[serde(tag = "type")]
    enum Shape { Circle { radius: u8 }, Square { side: u8 } }
    #[derive(Eq, Hash)]
    struct Account { region: u8, id: u8 }
    #[derive(Eq, Hash)]
    struct Id { id: u8 }
    #[derive(Eq, Hash)]
    struct Sharded { id: u8, #[serde(default)] shard: u8 }
    #[derive(Eq, Hash)]
    enum Owner<T> { User(T), Team(Account) }
    #[serde(untagged)]
    enum Batch { One { id: u8 }, Many { id: u8, more: Vec<u8> } }
    enum Bare { Opened }
}

fn convert<T: Serialize + DeserializeOwned>(value: &impl Serialize) -> Result<T, CodecError> {
    Stored::parse(&encode_unverified(1, value)?)?.decode()
}

#[track_caller]
fn assert_round_trips<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    assert_eq!(convert(&value).as_ref(), Ok(&value));
    let tagged = Tagged::Item { value };
    assert_eq!(convert(&tagged), Ok(tagged));
}

#[track_caller]
fn assert_rejected<T: Serialize + DeserializeOwned + Debug>(
    value: &impl Serialize,
    expected: &str,
) {
    let error = convert::<T>(value).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn values_round_trip_directly_and_through_serdes_buffer() {
    assert_round_trips([None, Some(None), Some(Some(None)), Some(Some(Some(())))]);
    assert_round_trips((Some(Value::Null), json!({"a": null, "b": []})));
    assert_round_trips("[fe80::1%3]:80".parse::<SocketAddr>().unwrap());
    assert_round_trips(('é', i64::MIN, u64::MAX, 0.1_f32, f64::INFINITY));
    assert_round_trips(BTreeMap::from([((1, 2), Labelled { id: 3 })]));
    assert_round_trips((0..=255).map(|byte| Some(Byte(byte))).collect::<Vec<_>>());
    assert_round_trips((
        (0..300).collect::<Vec<i32>>(),
        [200_u8; 32],
        json!(vec![7; 20]),
    ));
    assert_round_trips(
        (0..50)
            .map(|n| (n.to_string(), n))
            .collect::<HashMap<_, _>>(),
    );
    assert_eq!(convert(&(u128::MAX, i128::MIN)), Ok((u128::MAX, i128::MIN)));
}

#[test]
fn byte_vectors_take_one_byte_each() {
    assert_eq!(encode(1, &vec![255_u8; 1_000]).unwrap().len(), 1_010);
}

#[test]
fn lossy_and_positional_conversions_are_errors() {
    assert_rejected::<i32>(&u32::MAX, "`i32`");
    assert_rejected::<f32>(&16_777_217_f64, "`f32`");
    assert_rejected::<Event>(&0, "Event`");
    assert_rejected::<Note>(&(1,), "Note`");
    assert_rejected::<(u8,)>(&(1, 2), "at `[1]`");
    assert_rejected::<Vec<Event>>(&json!([{"Opened": {"by": -1}}]), "at `[0].Opened.by`");
}

#[test]
fn losing_a_field_is_an_error() {
    for old in [json!({"memo": 5}), json!({"memo": 0})] {
        assert_rejected::<Note>(&old, "at `memo`");
        assert_rejected::<Flat<Note>>(&old, "at `memo`");
        assert_rejected::<Tagged<Vec<Note>>>(&Tagged::Item { value: [old] }, "at `value[0].memo`");
    }

    let error = encode(1, &Ambiguous::Long { x: 1, y: 0 }).unwrap_err();
    assert!(error.to_string().contains("at `y`"), "{error}");
}

#[test]
fn aliases_and_unset_fields_are_compatible() {
    let inner = Aliased { note: Some(5) };
    assert_eq!(convert(&json!({"memo": 5})), Ok(Flat { inner }));
    let newer = json!({"note": 5, "a": null, "b": 0, "c": [], "d": false, "e": ""});
    assert_eq!(convert(&newer), Ok(Note { note: Some(5) }));
    assert_eq!(convert(&"Opened"), Ok(Event::Opened { by: 0 }));
}

#[test]
fn depth_limit_applies_to_encoding_and_decoding() {
    let nested = |depth| (0..depth).fold(json!(1), |inner, _| Value::Array(vec![inner]));
    let deepest = encode(1, &nested(MAX_DEPTH)).unwrap();
    assert_rejected::<Value>(&nested(MAX_DEPTH + 1), "cannot encode");

    let deeper = [b"\x81", Stored::parse(&deepest).unwrap().value].concat();
    assert!(read::<Value>(&deeper).is_err());

    // This type recurses without consuming input.
    assert_rejected::<Chain>(&1, "256 levels");
}

#[test]
fn canonical_form_ignores_the_order_of_maps_and_sets_only() {
    let build = || {
        (0..30)
            .map(|n| (n, (0..n).collect::<HashSet<_>>()))
            .collect::<HashMap<_, _>>()
    };
    assert_eq!(canonical(&build()).unwrap(), canonical(&build()).unwrap());

    let sets = |order: [u8; 2]| Box::<[_]>::from(order.map(|n| HashSet::from([n])));
    assert_ne!(canonical(&sets([1, 2])), canonical(&sets([2, 1])));
}

#[test]
fn corrupt_records_never_panic() {
    type Sample = (
        Tagged<Value>,
        Flat<Note>,
        Vec<u8>,
        Option<Option<u128>>,
        RawValue,
    );

    let value = json!({"a": [1, null]});
    let flat = Flat {
        inner: Note { note: Some(1) },
    };
    let record = encode(1, &(Tagged::Item { value }, flat, [9; 20], Some(()), 7)).unwrap();
    let decode = |record: &[u8]| decode::<Sample>(record, 1, |stored| stored.unsupported());
    assert_eq!(decode(&record).unwrap().4.as_stored(1).decode(), Ok(7));
    assert!(decode(&[&record[..], b"\0"].concat()).is_err());

    for offset in 0..record.len() {
        assert!(decode(&record[..offset]).is_err());
        for byte in 0..=255 {
            let mut corrupt = record.clone();
            corrupt[offset] = byte;
            drop(decode(&corrupt));
        }
    }
}

fn no_money() -> Value {
    json!({"amount": "0"})
}

#[test]
fn defaults_and_neighbours_do_not_hide_a_lost_field() {
    let wallet = json!({"balance": {"amount": "500"}});
    assert_rejected::<Wallet>(&wallet, "at `balance`");
    assert_rejected::<Flat<Wallet>>(&wallet, "at `balance`");
    assert_rejected::<Merged>(&json!({"Paid": {"memo": 7}}), "at `Paid.memo`");
    assert_rejected::<Sparse>(&json!({"memo": 0}), "at `memo`");
    assert_rejected::<Note>(&json!({"note": 1, "ids": [0]}), "at `ids`");

    let value = json!([{"memo": 5}, {"memo": 5}]);
    assert_rejected::<(Note, Value)>(&value, "at `[0].memo`");
    assert_rejected::<Tagged<(Note, Value)>>(&Tagged::Item { value }, "at `value[0].memo`");
}

#[test]
fn merged_variants_and_reordered_sets_lose_nothing() {
    let value = json!([{"Old": {"a": 1}}, {"New": {"b": 2}}]);
    convert::<Vec<Merged>>(&value).unwrap();
    convert::<Tagged<Vec<Merged>>>(&Tagged::Item { value }).unwrap();
    let shapes = (1..99).flat_map(|n| [Shape::Circle { radius: n }, Shape::Square { side: n }]);
    assert_round_trips(shapes.collect::<HashSet<_>>());
}

#[test]
fn map_keys_cannot_lose_a_field() {
    let account = |id| Account { region: 1, id };
    for count in [2, 100] {
        let balances: HashMap<_, _> = (0..count).map(|id| (account(id), 0)).collect();
        assert_rejected::<HashMap<Id, u8>>(&balances, "at `<key>.region`");
        let ids: HashMap<_, _> = (0..count).map(|id| (Id { id }, id)).collect();
        let sharded: HashMap<Sharded, u8> = convert(&ids).unwrap();
        assert_eq!(sharded.len(), ids.len());
    }

    let value = HashMap::from([(account(1), 5)]);
    assert_rejected::<Tagged<HashMap<Id, u8>>>(&Tagged::Item { value }, "<key>.region`");

    let owners = HashSet::from([Owner::User(account(1)), Owner::Team(account(2))]);
    assert_rejected::<HashSet<Owner<Id>>>(&owners, "at `User.region`");
}

#[test]
fn an_empty_field_does_not_become_a_default_after_a_rename() {
    assert_rejected::<Wallet>(&json!({"balance": null}), "at `balance`");
    assert_rejected::<Flat<Wallet>>(&json!({"balance": null}), "at `balance`");
    assert_rejected::<Note>(&json!({"allowed": []}), "at `allowed`");
    assert_eq!(convert(&json!({"memo": null})), Ok(Note { note: None }));

    let aliased = json!({"memo": 5, "removed": null});
    assert_eq!(convert(&aliased), Ok(Aliased { note: Some(5) }));
}

#[test]
fn a_value_that_loses_an_empty_field_is_not_stored() {
    let more = Vec::new();
    let error = encode(1, &Batch::Many { id: 1, more }).unwrap_err();
    assert!(error.to_string().contains("at `more`"), "{error}");
}

#[test]
fn a_unit_variant_accepts_the_unset_fields_of_a_newer_release() {
    assert_eq!(convert(&Event::Opened { by: 0 }), Ok(Bare::Opened));
    assert_eq!(convert(&json!({"Opened": {"by": null}})), Ok(Bare::Opened));
    assert_rejected::<Bare>(&Event::Opened { by: 1 }, "at `Opened.by`");
    assert_rejected::<Bare>(&json!({"Opened": 0}), "expected a unit variant");
}

#[test]
fn only_a_field_that_was_an_f32_is_rounded_in_a_comparison() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        amount: f64,
        rate: f32,
    }

    #[derive(Serialize, Deserialize)]
    struct New {
        amount: f64,
        rate: f64,
        #[serde(default)]
        fee: f32,
    }

    let amount = 1e6;
    let rate = 0.1;
    let fee = 0.0;
    let stored = encode(1, &Old { amount, rate }).unwrap();
    for (amount, rate, expected) in [
        (1e6, 0.1, true),
        (1e6 + 0.03, 0.1, false),
        (1e6, 0.2, false),
    ] {
        let new = encode(1, &New { amount, rate, fee }).unwrap();
        let decode = |record: &[u8]| Stored::parse(record)?.decode::<New>();
        assert_eq!(is_repeat(&stored, &new, &decode), Ok(expected));
    }
}

#[test]
fn bytes_and_names_have_one_encoding_at_every_length() {
    for len in (0..40).chain([255, 256, 70_000]) {
        let bytes: Vec<u8> = (0..len).map(|index| (index * 37) as u8).collect();
        let wrapped: Vec<_> = bytes.iter().copied().map(Byte).collect();

        // Only the first takes the shortcut for `u8`, and a number after it must not.
        let record = encode(1, &(bytes.clone(), 200_u8)).unwrap();
        assert_eq!(record, encode_unverified(1, &(&wrapped, 200)).unwrap());
        assert_eq!(canonical(&bytes), canonical(&wrapped));
        assert_eq!(convert::<Vec<Byte>>(&bytes).unwrap(), wrapped);
        assert_eq!(convert::<Vec<u8>>(&wrapped).unwrap(), bytes);

        let text = "x".repeat(len);
        let mut expected = minicbor::Encoder::new(Vec::new());
        expected.str(&text).unwrap();
        assert_eq!(canonical(&text).unwrap(), expected.into_writer());
        assert_eq!(convert::<String>(&text).unwrap(), text);
    }
}

#[test]
fn fields_can_have_any_order() {
    let sorted = BTreeMap::from([("id", 1), ("region", 2)]);
    assert_eq!(convert(&sorted), Ok(Account { region: 2, id: 1 }));
}
