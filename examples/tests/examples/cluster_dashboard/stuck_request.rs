//! The dashboard of a node and of a plain system. With `GREENROOM_SCREENSHOTS=DIRECTORY`, the tests
//! save what they see. `shop.png` is `docs/dashboard.png`.

use std::error::Error;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use greenroom::durable::{DurableConfig, FeedItem, Projection, StepError};
use greenroom::prelude::*;
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::MemoryStorage;
use greenroom_support::child::Process;
use greenroom_support::programs;
use thirtyfour::prelude::*;

use super::{
    assert_high_contrast, assert_no_errors, click, http_request, start_browser, wait_for_text,
};

type TestResult = Result<(), Box<dyn Error>>;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";
const MARKUP: &str = "<img src=x onerror=alert(1)>";

async fn screenshot(browser: &WebDriver, name: &str) -> TestResult {
    if let Some(directory) = std::env::var_os("GREENROOM_SCREENSHOTS") {
        let light = serde_json::json!({ "features": [] });
        browser
            .cdp()
            .send_raw("Emulation.setEmulatedMedia", light)
            .await?;
        browser.set_window_rect(0, 0, 1_280, 1_500).await?;
        browser
            .screenshot(&Path::new(&directory).join(name))
            .await?;
    }

    Ok(())
}

/// Types `values` into the inputs of `form`, and submits it with the keyboard.
async fn submit(browser: &WebDriver, form: &str, values: &[&str]) -> TestResult {
    let inputs = browser.find_all(By::Css(format!("#{form} input"))).await?;
    for (input, value) in inputs.iter().zip(values) {
        input.clear().await?;
        input.send_keys(*value).await?;
    }

    Ok(inputs[0].send_keys(Key::Enter).await?)
}

async fn serve(routes: axum::Router) -> Result<String, Box<dyn Error>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/dashboard", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, routes).into_future());
    Ok(url)
}

async fn find_unpaid_order(browser: &WebDriver) -> TestResult {
    submit(browser, "unlock", &[TOKEN]).await?;
    wait_for_text(browser, "#actors", "bob").await?;
    wait_for_text(browser, "#progress", "popularity").await?;
    submit(browser, "find-saga", &["orders", "bob"]).await?;
    wait_for_text(browser, "#unfinished", "step \"paid\" waits").await?;
    wait_for_text(browser, "#timeline", "\"paid\" waits for up to 900 s").await?;
    submit(browser, "find-entity", &["carts", "bob"]).await?;
    wait_for_text(browser, "#history", r#""item":"tea""#).await?;

    Ok(())
}

async fn check_shop(browser: &WebDriver) -> TestResult {
    let data = tempfile::tempdir()?;
    let start = |name: &str, voters: Option<String>| {
        let mut shop = programs::example("shop");
        let api = greenroom_support::ports::reserve();
        shop.args(["--http", &api.to_string(), "--monitor", "127.0.0.1:0"]);
        shop.env("GREENROOM__NODE__DATA_DIR", data.path().join(name));
        shop.envs([
            ("GREENROOM__NODE__NAME", name),
            ("GREENROOM__ADMIN__TOKEN", TOKEN),
        ]);
        shop.envs(voters.map(|voters| ("GREENROOM__CLUSTER__VOTERS", voters)));

        let mut process = Process::spawn(shop.stdout(Stdio::piped()).stderr(Stdio::null()));
        let url = process.wait_for_line("dashboard: ");
        (process, url, api)
    };

    let free = greenroom_support::ports::reserve();
    let (waiting, url, _) = start("a", Some(format!("a={free},b=127.0.0.1:2,c=127.0.0.1:3")));
    browser.goto(format!("{url}/")).await?;
    wait_for_text(browser, "#status", "✗ not ready").await?;
    wait_for_text(browser, "#problems", "enter the admin token").await?;
    assert_high_contrast(browser).await?;
    submit(browser, "unlock", &[TOKEN]).await?;
    wait_for_text(browser, "#problems", "b at 127.0.0.1:2").await?;
    assert_high_contrast(browser).await?;

    let (shop, url, api) = start("n1", None);
    browser.goto(format!("http://{api}/items/tea")).await?;
    drop(waiting);

    for cart in ["ann", "bob"] {
        let path = format!("/carts/{cart}");
        let tea = r#"{"item": "tea", "quantity": 2}"#;
        assert_eq!(
            http_request(browser, "POST", &format!("{path}/items"), tea)
                .await?
                .0,
            200
        );
        assert_eq!(
            http_request(browser, "POST", &format!("{path}/checkout"), "")
                .await?
                .0,
            200
        );
    }

    // The API has no icon.
    browser.browser_log().await?;
    browser.goto(&url).await?;
    wait_for_text(browser, "#status", "✓ ready").await?;
    wait_for_text(browser, "#entities", "carts").await?;
    assert!(
        !browser.source().await?.contains("bob"),
        "a key is shown without the token"
    );

    find_unpaid_order(browser).await?;
    screenshot(browser, "shop.png").await?;
    assert_high_contrast(browser).await?;
    assert_no_errors(browser).await?;
    assert_eq!(
        http_request(browser, "POST", "/dashboard/state", "")
            .await?
            .0,
        405
    );

    drop(shop);
    Ok(wait_for_text(browser, "#status", "the node does not respond").await?)
}

struct Account;

#[entity(name = "accounts", state = u8, event = (u64, String))]
impl Account {
    fn apply(_: &mut u8, _: &(u64, String)) {}

    #[message]
    fn transfer(&self, ctx: &mut EntityContext<Self>) {
        for _ in 0..60 {
            ctx.persist((u64::MAX, MARKUP.to_owned()));
        }
        ctx.send::<Self>("closed").receive();
        ctx.run_named("receipt").mail();
    }

    #[task]
    async fn mail(&self) -> Result<(), StepError> {
        Err(StepError::retry_after(Duration::from_secs(3_600), MARKUP))
    }

    #[message]
    fn receive(&self) -> Result<(), String> {
        Err("the account is closed".to_owned())
    }
}

async fn check_failures(browser: &WebDriver) -> TestResult {
    let builder = Cluster::builder().toml(&format!("admin.token = '{TOKEN}'"));
    let builder = builder.storage(MemoryStorage::default(), MemoryStorage::default());
    let cluster = builder.start(&System::new("bank")).await?;
    let config = DurableConfig::default().max_attempts(1);
    let accounts = cluster.durable_with(config, |_| Account).await?;
    let audit = async |_: FeedItem<Account>| Err(Failure::message("the archive is full"));
    cluster
        .project(Projection::at_least_once("audit", audit))
        .await?;

    accounts.get(MARKUP).transfer().await?;

    browser.goto(serve(cluster.dashboard()).await?).await?;
    wait_for_text(browser, "#entities", "✗ 1").await?;

    for path in [
        "history?type=accounts&key=a",
        "parked",
        "projections",
        "sagas",
        "sagas/a?id=1",
        "tasks",
    ] {
        let path = format!("/dashboard/v1/{path}");
        assert_eq!(
            http_request(browser, "GET", &path, "").await?.0,
            401,
            "{path}"
        );
    }

    submit(browser, "unlock", &["wrong"]).await?;
    wait_for_text(browser, "#token-error", "missing or wrong").await?;
    submit(browser, "unlock", &[TOKEN]).await?;
    wait_for_text(browser, "#actors", MARKUP).await?;
    wait_for_text(browser, "#progress", "the archive is full").await?;
    wait_for_text(browser, "#parked", "the account is closed").await?;
    wait_for_text(browser, "#tasks", &format!("accounts/{MARKUP}")).await?;
    wait_for_text(browser, "#tasks", "receipt").await?;
    wait_for_text(browser, "#tasks td:nth-child(4)", "1").await?;

    wait_for_text(browser, "#tasks td:nth-child(5)", MARKUP).await?;
    click(browser, "#parked button").await?;

    wait_for_text(
        browser,
        "#entity-tasks",
        &format!("receipt waiting or running 1 {MARKUP}"),
    )
    .await?;

    wait_for_text(browser, "#history", &format!("[{},{MARKUP:?}]", u64::MAX)).await?;
    wait_for_text(browser, "#entity-state", "events 11 to 60 of 60").await?;
    click(browser, "#entity-state button").await?;
    wait_for_text(browser, "#entity-state", "events 1 to 50 of 60").await?;
    submit(browser, "find-saga", &["orders", "1"]).await?;
    wait_for_text(browser, "#saga-state", "no running node has started").await?;
    screenshot(browser, "failures.png").await?;
    assert_high_contrast(browser).await?;

    Ok(cluster.system().shutdown().await?)
}

struct Worker;

#[actor]
impl Worker {
    /// Takes a `Reply`, so that a cycle of these asks lasts until a timeout.
    #[message]
    async fn relay(&mut self, next: Vec<ActorRef<WorkerMsg>>, reply: Reply<bool>) {
        let relay = next[0].relay(next[1..].to_vec());
        reply.send(relay.timeout(Duration::from_secs(600)).await.is_ok());
    }

    #[message]
    fn work(&mut self, fails: bool) -> ActorResult {
        (!fails)
            .then_some(())
            .ok_or_else(|| Failure::message("it was told to fail"))
    }
}

async fn check_system(browser: &WebDriver) -> TestResult {
    let system = System::new("plain");
    let spawn = async |name| system.spawn(name, || Worker).await;
    let orders = spawn("orders").await?;
    let stock = spawn("stock").await?;
    let busy = spawn("busy").await?;
    busy.work(true).await?;

    tokio::spawn(async move {
        while busy.work(false).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });

    let relay = orders
        .relay(vec![stock, orders.clone()])
        .timeout(Duration::from_secs(600));

    let check = async {
        let dashboard = system.dashboard(Some(TOKEN.parse()?));
        browser.goto(serve(dashboard).await?).await?;
        wait_for_text(browser, "#cycles", "→ /user/WorkerMsg#").await?;
        wait_for_text(browser, "#hint", "need the admin token").await?;

        submit(browser, "unlock", &[TOKEN]).await?;
        wait_for_text(
            browser,
            "#cycles",
            "/user/orders → /user/stock → /user/orders",
        )
        .await?;

        let cell = |row, column| format!("#actors tr:nth-child({row}) td:nth-child({column})");
        wait_for_text(browser, &cell(3, 3), "1").await?;
        wait_for_text(browser, &cell(3, 7), "✗ /user/stock (cycle)").await?;
        wait_for_text(browser, &cell(3, 8), "Relay (").await?;
        wait_for_text(browser, &cell(5, 6), "1").await?;

        let rate = browser
            .query(By::Css(cell(5, 4)))
            .wait(super::WAIT_TIMEOUT, Duration::from_millis(200));
        rate.with_text(|text: &str| text.parse().is_ok_and(|rate: u32| rate > 0))
            .first()
            .await?;

        // An element that the page replaced would lose the focus, and could not be read here.
        let handled = browser.find(By::Css(cell(5, 5))).await?;
        let before = handled.text().await?;
        let wait = handled.wait_until().ignore_errors(false);
        let wait = wait.wait(super::WAIT_TIMEOUT, Duration::from_millis(200));
        wait.lacks_text(before).await?;
        screenshot(browser, "system.png").await?;
        assert_high_contrast(browser).await
    };

    tokio::select! {
        biased;
        checked = check => checked,
        _ = relay => Err("the cycle has ended".into()),
    }
}

// Dropping a `WebDriver` blocks while another thread closes the browser.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires Chromium and chromedriver"]
async fn dashboard_explains_stuck_requests_and_shows_names_as_text_smoke() -> TestResult {
    let (_driver, browser) = start_browser().await?;
    check_shop(&browser).await?;
    check_failures(&browser).await?;
    check_system(&browser).await?;
    Ok(browser.quit().await?)
}
