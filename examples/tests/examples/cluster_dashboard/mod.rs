//! Tests the dashboards of the `cluster` example, a node and a system in a headless browser.
//!
//! To update the screenshot in the README:
//!
//! ```sh
//! cargo build --workspace --examples
//! export GREENROOM_SCREENSHOT=$PWD/docs/cluster.png
//! cargo test --workspace --test examples cluster_dashboard -- --ignored
//! ```

mod stuck_request;

use std::env;
use std::error::Error;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use greenroom_support::child::Process;
use greenroom_support::programs;
use serde_json::{Value, json};
use thirtyfour::prelude::*;
use thirtyfour::stringmatch::StringMatchable as _;
use tokio::time::sleep;

/// Upper bound on the time until the dashboard shows an expected change.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts chromedriver and a headless Chromium.
async fn start_browser() -> Result<(Process, WebDriver), Box<dyn Error>> {
    let mut driver = Command::new("chromedriver");
    let mut process = Process::spawn(driver.arg("--port=0").stdout(Stdio::piped()));
    let port = process.wait_for_line("successfully on port ");

    let mut chromium = DesiredCapabilities::chrome();
    for argument in [
        "--headless",
        "--disable-gpu",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--no-first-run",
        "--window-size=1280,1150",
    ] {
        chromium.add_arg(argument)?;
    }

    if fs::metadata("/proc/self")?.uid() == 0 {
        // Chromium refuses to run as root with the sandbox enabled.
        chromium.set_no_sandbox()?;
    }

    chromium.set_browser_log_level(thirtyfour::LoggingPrefsLogLevel::All)?;
    let address = format!("http://127.0.0.1:{}", port.trim_end_matches('.'));
    Ok((process, WebDriver::new(address, chromium).await?))
}

/// Waits until an element that matches `selector` contains `text`.
async fn wait_for_text(browser: &WebDriver, selector: &str, text: &str) -> WebDriverResult<()> {
    // The page can remove an element between the search for it and the read of its text.
    let query = browser.query(By::Css(selector)).ignore_errors(true);
    let query = query.wait(WAIT_TIMEOUT, Duration::from_millis(200));
    if !query.with_text(text.match_partial()).exists().await? {
        let page = browser.find(By::Tag("body")).await?.text().await?;
        panic!("{selector} does not contain {text:?} after {WAIT_TIMEOUT:?}:\n{page}");
    }

    Ok(())
}

/// Presses Tab until the element `id` has focus, then presses Enter.
async fn press_with_keyboard(browser: &WebDriver, id: &str) -> Result<(), Box<dyn Error>> {
    for _ in 0..100 {
        browser.action_chain().send_keys(Key::Tab).perform().await?;
        let focused = browser.active_element().await?;
        if focused.id().await?.as_deref() == Some(id) {
            let outline = focused.css_value("outline-style").await?;
            assert_eq!(outline, "solid", "the focused element must have an outline");
            return Ok(focused.send_keys(Key::Enter).await?);
        }
    }

    Err(format!("#{id} is not reachable with the Tab key").into())
}

/// A script that returns all text with a contrast ratio below 4.5, the minimum of WCAG 2.2 success
/// criterion 1.4.3.
const LOW_CONTRAST_SCRIPT: &str = r#"
    const luminance = color => {
        const [r, g, b] = color.match(/[\d.]+/g).map(value => {
            const channel = value / 255;
            return channel <= 0.04045 ? channel / 12.92 : ((channel + 0.055) / 1.055) ** 2.4;
        });
        return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
    };
    const background = luminance(getComputedStyle(document.body).backgroundColor);
    const texts = [...document.querySelectorAll('body *:not(script, style, :disabled)')]
        .filter(el => [...el.childNodes].some(node => node.nodeType === 3 && node.data.trim()));
    return texts.flatMap(el => {
        const style = getComputedStyle(el);
        const foreground = luminance(el.closest('svg') ? style.fill : style.color);
        const contrast = Math.max(foreground, background) / Math.min(foreground, background);
        return contrast < 4.5 ? [`${el.textContent}: ${contrast.toFixed(1)}`] : [];
    });
"#;

async fn assert_high_contrast(browser: &WebDriver) -> Result<(), Box<dyn Error>> {
    for theme in ["light", "dark"] {
        let feature = json!({ "name": "prefers-color-scheme", "value": theme });
        let media = json!({ "features": [feature] });
        let devtools = browser.cdp();
        devtools
            .send_raw("Emulation.setEmulatedMedia", media)
            .await?;

        let low_contrast = browser.execute(LOW_CONTRAST_SCRIPT, Vec::new()).await?;
        assert_eq!(low_contrast.json(), &json!([]), "{theme}");
    }

    Ok(())
}

async fn assert_no_errors(browser: &WebDriver) -> WebDriverResult<()> {
    let log = browser.browser_log().await?;
    let errors: Vec<_> = log.iter().filter(|entry| entry.level == "SEVERE").collect();
    assert!(errors.is_empty(), "{errors:?}");
    Ok(())
}

/// Checks that a page that is opened late charts the run from its start, and has the token.
async fn check_history_survives_reload(browser: &WebDriver) -> WebDriverResult<()> {
    let script = "return [plot.data[0][0], plot.data[0].at(-1)];";
    let times = async || browser.execute(script, Vec::new()).await?.convert();
    let [_, reloaded_at]: [f64; 2] = times().await?;
    browser.refresh().await?;
    wait_for_text(browser, "#nodes", "★").await?;

    let [first, _] = times().await?;
    assert!(first < reloaded_at / 2.0, "the chart starts at {first} s");
    assert!(browser.find(By::Id("kill-3")).await?.is_enabled().await?);

    Ok(())
}

/// Checks the `Cluster::dashboard` of a restarted node, which is nested under a prefix.
async fn check_embedded_dashboard(browser: &WebDriver, token: &str) -> WebDriverResult<()> {
    click(browser, "#nodes tr:nth-child(2) button").await?;
    wait_for_text(browser, "#selected-node", "The dashboard of node-2").await?;
    browser.enter_frame(0).await?;

    for (selector, text) in [
        ("#title", "node-2"),
        ("#status", "✓ ready"),
        ("#members", "node-5"),
        ("#logs", "greenroom.shards"),
        ("#shards", "node-3"),
        ("#sagas", "orders"),
        ("#transactions", "default"),
        ("#participants", "wallet-node-2"),
        ("#breakers", "bank"),
        ("#busiest", "GatewayMsg"),
        ("#actors", "GatewayMsg"),
        ("#internal-actors", "DriverMsg"),
    ] {
        wait_for_text(browser, selector, text).await?;
    }

    let field = browser.find(By::Id("token")).await?;
    field.send_keys(token + Key::Enter).await?;
    wait_for_text(browser, "#details", "History of an entity").await?;
    wait_for_text(browser, "#actors", "gateway").await?;

    browser.enter_default_frame().await
}

/// Checks that the rows show a cut link, and no leader during a power loss.
async fn check_states_without_a_dead_node(browser: &WebDriver) -> WebDriverResult<()> {
    click(browser, "#partition-1").await?;
    wait_for_text(browser, "#nodes tr:nth-child(2)", "no link to node-1").await?;

    click(browser, "#power-loss").await?;
    wait_for_text(browser, "#power-loss", "restore the power").await?;
    let nodes = browser.find(By::Id("nodes")).await?.text().await?;
    assert!(!nodes.contains('★'), "{nodes}");

    click(browser, "#partition-1").await?;
    click(browser, "#power-loss").await?;
    wait_for_text(browser, "#invariants", "invariants hold").await
}

/// Checks that the chart follows a narrow window, and that no button is cut off.
async fn check_narrow_window(browser: &WebDriver) -> WebDriverResult<()> {
    let script = "const fits = it => it.getBoundingClientRect().right <= innerWidth;
        return [...document.querySelectorAll('.fault, canvas')].every(fits);";

    for width in [640, 1280] {
        browser.set_window_rect(0, 0, width, 1150).await?;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(browser.execute(script, Vec::new()).await?.json(), true);
    }
    Ok(())
}

/// Sends an HTTP request from the page and returns the response's status and body.
async fn http_request(
    browser: &WebDriver,
    method: &str,
    path: &str,
    body: &str,
) -> WebDriverResult<(u16, String)> {
    let script = "const [method, path, body] = arguments, request = new XMLHttpRequest();
        request.open(method, path, false);
        request.setRequestHeader('content-type', 'application/json');
        request.send(body);
        return [request.status, request.responseText];";
    let arguments = vec![json!(method), json!(path), json!(body)];
    browser.execute(script, arguments).await?.convert()
}

async fn click(browser: &WebDriver, selector: &str) -> WebDriverResult<()> {
    browser.find(By::Css(selector)).await?.click().await
}

/// Upgrades one node and kills another, then saves a screenshot to `file`.
async fn take_screenshot(browser: &WebDriver, file: &Path) -> WebDriverResult<()> {
    sleep(Duration::from_secs(20)).await;
    click(browser, "#upgrade-2").await?;
    sleep(Duration::from_secs(5)).await;
    click(browser, "#upgrade-2").await?;
    sleep(Duration::from_secs(25)).await;
    click(browser, "#kill-4").await?;
    sleep(Duration::from_secs(10)).await;
    browser.screenshot(file).await?;
    click(browser, "#kill-4").await?;

    wait_for_text(browser, "#invariants", "invariants hold").await
}

// Dropping a `WebDriver` blocks while another thread closes the browser, so this test needs the
// multi-threaded runtime.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires Chromium and chromedriver"]
async fn dashboard_shows_killed_member_without_mouse_or_color_slow() -> Result<(), Box<dyn Error>> {
    let (_driver, browser) = start_browser().await?;
    let mut cluster = programs::example("cluster");
    let screenshot = env::var_os("GREENROOM_SCREENSHOT");
    cluster.args(["--port", "0"]);

    if screenshot.is_none() {
        cluster.args(["--load", "1"]);
    }

    let mut cluster = Process::spawn(cluster.stdout(Stdio::piped()));
    let link = cluster.wait_for_line("dashboard listening on ");
    let (address, token) = link.split_once("#token=").ok_or("the link has no token")?;

    browser.goto(address).await?;
    wait_for_text(&browser, "#nodes tr:nth-child(5)", "✓ node-5").await?;
    let kill = browser.find(By::Id("kill-3")).await?;
    assert!(
        !kill.is_enabled().await?,
        "fault injection requires a token"
    );
    wait_for_text(&browser, "#notice", "disabled without a token").await?;

    browser.goto(&link).await?;
    wait_for_text(&browser, "#nodes", "★").await?;
    wait_for_text(&browser, "#latency", "p50 ").await?;

    if let Some(file) = screenshot {
        take_screenshot(&browser, Path::new(&file)).await?;
    }

    press_with_keyboard(&browser, "kill-3").await?;

    // No state is conveyed by color alone.
    wait_for_text(&browser, "#kill-3[aria-pressed=true]", "restart").await?;
    wait_for_text(&browser, "#nodes tr:nth-child(3)", "✗ node-3").await?;
    wait_for_text(&browser, "#nodes tr:nth-child(3)", "seen by 0").await?;
    wait_for_text(&browser, "#events", "fault injected: kill node-3").await?;
    assert_high_contrast(&browser).await?;

    // Overlapping faults on one node, cleared in the order of injection rather than in reverse.
    for pressed in [true, false] {
        for fault in ["pause-2", "upgrade-2", "kill-2"] {
            click(&browser, &format!("#{fault}")).await?;
            wait_for_text(&browser, &format!("#{fault}[aria-pressed={pressed}]"), "").await?;
        }
    }

    click(&browser, "#nodes tr:nth-child(3) button").await?;
    wait_for_text(&browser, "#selected-node", "node-3 is not responding").await?;
    click(&browser, "#nodes tr:nth-child(1) button").await?;
    click(&browser, "#kill-3").await?;
    wait_for_text(&browser, "#nodes tr:nth-child(2)", "✓ node-2").await?;
    wait_for_text(&browser, "#nodes tr:nth-child(3)", "✓ node-3").await?;
    wait_for_text(&browser, "#invariants", "invariants hold").await?;

    check_history_survives_reload(&browser).await?;
    check_embedded_dashboard(&browser, token).await?;
    check_narrow_window(&browser).await?;
    assert_no_errors(&browser).await?;
    check_states_without_a_dead_node(&browser).await?;

    let kill = r#"{ "fault": "kill", "node": 1, "active": true }"#;
    assert_eq!(
        http_request(&browser, "POST", "faults", kill).await?.0,
        403,
        "a request without a token must be rejected"
    );

    let (_, targets) = http_request(&browser, "GET", "targets", "").await?;
    let targets: Value = serde_json::from_str(&targets)?;
    let node = targets[0]["targets"][4]
        .as_str()
        .ok_or("expected five targets")?;
    browser.goto(format!("http://{node}/metrics")).await?;
    wait_for_text(&browser, "pre", "greenroom_mailbox_max_utilization_ratio").await?;

    browser.goto(&link).await?;
    wait_for_text(&browser, "#nodes", "★").await?;
    drop(cluster);
    wait_for_text(&browser, ".stale #invariants", "s old").await?;
    wait_for_text(&browser, "#kill-3:disabled", "").await?;

    Ok(browser.quit().await?)
}
