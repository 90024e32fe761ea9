//! A simulation of an upgrade from the previous release and of its rollback, under random faults.

use std::time::Duration;

use anyhow::{Ok, ensure};
use axum::Router;
use axum::body::to_bytes;
use axum::http::Request;
use greenroom::saga::StepError;
use greenroom::testkit::{SimulatedCluster, Simulation};
use tokio::sync::watch;
use tower::ServiceExt;

use crate::tests::{FakeWarehouse, record};
use crate::{api, shop};

/// The release that is deployed. After each deployment, run `cp -R src/. previous`. These modules
/// must import each other by `super::`, because `crate::` would lead to the new release.
#[path = "."]
#[allow(clippy::duplicate_mod, reason = "the releases can be the same files")]
mod previous {
    pub mod api;
    pub mod cart;
    pub mod order;
    pub mod popularity;
    pub mod shop;
}

impl previous::order::Warehouse for FakeWarehouse {
    async fn call(&self, action: &str, order: previous::order::Step) -> Result<(), StepError> {
        record(self, action, order.id()).await
    }
}

/// The types of two releases differ, so the test uses their HTTP API.
type Sim = SimulatedCluster<Router>;

#[test]
fn carts_timers_and_orders_survive_an_upgrade_and_its_rollback() {
    let warehouse = FakeWarehouse::new("warehouse");

    let old_client = warehouse.clone();
    let old = async move |cluster| {
        let shop = previous::shop::start(cluster, old_client.clone()).await?;
        let (_, closing) = watch::channel(());
        Ok(previous::api::routes(shop, closing))
    };

    let new_client = warehouse.clone();
    let new = async move |cluster| {
        let shop = shop::start(cluster, new_client.clone()).await?;
        let (_, closing) = watch::channel(());
        Ok(api::routes(shop, closing))
    };

    let simulation = Simulation::new(3, old.clone()).service(&warehouse);
    simulation.repeat_every(0).run(0..1, async |sim| {
        shop_during(sim, "upgrade", sim.rolling_restart(new.clone())).await;
        shop_during(sim, "rollback", sim.rolling_restart(old.clone())).await;
    });
}

/// Leaves work unfinished before and during `deployment`, and checks that it finishes afterward.
async fn shop_during(sim: &Sim, name: &str, deployment: impl Future<Output = ()>) {
    let [open, early, late] = ["open", "early", "late"].map(|cart| format!("{name}-{cart}"));
    let add = async |cart: &str, key: u32| {
        let line = format!(r#"{{"item":"{name}","quantity":1}}"#);
        http(sim, &format!("POST /carts/{cart}/items {line} {key}"), "").await;
    };
    let order = async |cart: &str| {
        add(cart, 0).await;
        http(sim, &format!("POST /carts/{cart}/checkout"), "").await;
    };

    order(&early).await;
    // The state of a cart is stored only after 100 events.
    for key in 0..101 {
        add(&open, key).await;
    }

    let customers = async {
        // The first key repeats an earlier one, so that request must have no effect.
        for key in 100..105 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            add(&open, key).await;
        }
        order(&late).await;
    };
    tokio::join!(biased; deployment, sim.inject_random_faults(Duration::from_secs(5)), customers);

    for cart in [&early, &late] {
        http(sim, &format!("POST /orders/{cart}/paid 1"), "").await;
    }
    sim.settle().await;

    // The open cart is abandoned after an hour.
    sim.fast_forward(Duration::from_secs(61 * 60)).await;
    sim.settle().await;

    for (request, expected) in [
        (format!("GET /carts/{early}"), "Completed"),
        (format!("GET /carts/{late}"), "Completed"),
        (format!("GET /carts/{open}"), ":105}"),
        (format!("GET /carts/{open}"), r#""abandoned":true"#),
        (format!("GET /carts/{open}"), r#""reminded":true"#),
        (format!("GET /items/{name}"), "107"),
    ] {
        http(sim, &request, expected).await;
    }
}

/// Sends the request in `line`, which is `METHOD PATH [BODY [IDEMPOTENCY-KEY]]`, and checks that
/// the response contains `expected`. Repeats the request after a 503 or 504.
async fn http(sim: &Sim, line: &str, expected: &str) {
    let mut parts = line.split(' ');
    let method = parts.next().unwrap_or_default();
    let path = parts.next().unwrap_or_default();
    let body = parts.next().unwrap_or_default();
    let key = parts.next().unwrap_or_default();

    let attempt = async |api: &Router| {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", "application/json")
            .header("idempotency-key", key)
            .body(body.to_owned())?;
        let response = api.clone().oneshot(request).await?;

        let status = response.status().as_u16();
        let bytes = to_bytes(response.into_body(), usize::MAX).await?;
        let text = String::from_utf8(bytes.into())?;
        ensure!(!matches!(status, 503 | 504), "{line}: {text}");
        Ok((status, text))
    };

    let (status, text) = sim.retry(attempt).await;
    assert_eq!(status, 200, "{line}: {text}");
    assert!(text.contains(expected), "{line}: no {expected} in {text}");
}
