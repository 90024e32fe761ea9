//! The schema test needs no samples of the common types of other libraries.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use greenroom::remote::RemoteMessage;
use greenroom::{AskError, Failure, Reply};
use greenroom_cluster::testkit::{Schema, SchemaExt};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Serialize, Deserialize)]
struct Payment<T> {
    id: Uuid,
    times: (DateTime<Utc>, NaiveDate, NaiveTime, NaiveDateTime),
    amount: T,
}

impl<T: Serialize + DeserializeOwned + Send + 'static> RemoteMessage for Payment<T> {
    const NAME: &'static str = "test/payment@1";
}

#[test]
fn uuids_times_and_decimals_are_described() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("schema.toml");
    let schema = || Schema::new(&path, async |_| Ok::<_, !>(()));
    schema().message::<Payment<Decimal>>().run("write").unwrap();
    schema().message::<Payment<Decimal>>().run("exact").unwrap();

    let report = schema().message::<Payment<Uuid>>().run("").unwrap_err();
    assert!(report.contains("at `amount`"), "{report}");
}

#[derive(Serialize, Deserialize)]
struct Request<E: Serialize + DeserializeOwned + Send + 'static>(
    #[serde(bound = "")] Reply<Result<u8, E>>,
);

impl<E: Serialize + DeserializeOwned + Send + 'static> RemoteMessage for Request<E> {
    const NAME: &'static str = "test/request@1";
}

#[test]
fn errors_in_replies_are_described() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("schema.toml");
    let schema = || Schema::new(&path, async |_| Ok::<_, !>(()));
    schema().message::<Request<Failure>>().run("write").unwrap();
    schema().message::<Request<Failure>>().run("exact").unwrap();

    let report = schema().message::<Request<AskError>>().run("").unwrap_err();
    assert!(report.contains("test/request@1"), "{report}");
}
