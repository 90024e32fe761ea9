//! The page of `cluster` in a browser, as people see and use it.
//!
//! The picture of it in the README is made so:
//!
//! ```sh
//! cargo build --examples
//! GREENROOM_PICTURE=$PWD/docs/cluster.png cargo test --test examples cluster_dashboard -- --ignored
//! ```

mod process;

use std::env;
use std::error::Error;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use greenroom_support::programs;
use process::ProcessGuard;
use serde_json::{Value, json};
use thirtyfour::prelude::*;
use thirtyfour::stringmatch::StringMatchable as _;
use tokio::time::sleep;

/// Longer than anything takes that the page is to show.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts chromedriver and a headless Chromium.
async fn start_browser() -> Result<(ProcessGuard, WebDriver), Box<dyn Error>> {
    let mut driver = Command::new("chromedriver");
    let (process, port) = ProcessGuard::start(driver.arg("--port=0"), "successfully on port ")
        .map_err(|error| format!("failed to start chromedriver: {error}"))?;
    let mut chromium = DesiredCapabilities::chrome();
    for argument in [
        "--headless",
        "--disable-gpu",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--no-first-run",
        "--window-size=1280,1000",
    ] {
        chromium.add_arg(argument)?;
    }
    if fs::metadata("/proc/self")?.uid() == 0 {
        // It does not start for root otherwise.
        chromium.set_no_sandbox()?;
    }
    chromium.set_browser_log_level(thirtyfour::LoggingPrefsLogLevel::All)?;
    let address = format!("http://127.0.0.1:{}", port.trim_end_matches('.'));
    Ok((process, WebDriver::new(address, chromium).await?))
}

/// Waits until the page says that, at this place.
async fn wait_for_text(browser: &WebDriver, selector: &str, text: &str) -> WebDriverResult<()> {
    let query = browser.query(By::Css(selector));
    let query = query.wait(WAIT_TIMEOUT, Duration::from_millis(200));
    query.with_text(text.match_partial()).first().await?;
    Ok(())
}

/// Goes there as people do who have no mouse, and presses it.
async fn press_with_keyboard(browser: &WebDriver, id: &str) -> Result<(), Box<dyn Error>> {
    for _ in 0..100 {
        browser.action_chain().send_keys(Key::Tab).perform().await?;
        let focused = browser.active_element().await?;
        if focused.id().await?.as_deref() == Some(id) {
            let outline = focused.css_value("outline-style").await?;
            assert_eq!(outline, "solid", "what is focused can be seen");
            return Ok(focused.send_keys(Key::Enter).await?);
        }
    }
    Err(format!("no key leads to {id}").into())
}

/// The texts that have too little contrast for who sees no colours, or not well: less than 4.5, as
/// WCAG 2.2 counts it in its success criterion 1.4.3.
const LOW_CONTRAST_SCRIPT: &str = r#"
    const light = color => {
        const [r, g, b] = color.match(/[\d.]+/g).map(it => {
            const part = it / 255;
            return part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4;
        });
        return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
    };
    const paper = light(getComputedStyle(document.body).backgroundColor);
    const texts = [...document.querySelectorAll('body *:not(script, style, :disabled)')]
        .filter(it => [...it.childNodes].some(it => it.nodeType === 3 && it.data.trim()));
    return texts.flatMap(it => {
        const style = getComputedStyle(it);
        const ink = light(it.closest('svg') ? style.fill : style.color);
        const contrast = Math.max(ink, paper) / Math.min(ink, paper);
        return contrast < 4.5 ? [`${it.textContent}: ${contrast.toFixed(1)}`] : [];
    });
"#;

/// Asks the program as a page does, and tells the status and the text of its answer.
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

/// Takes one that has something to show.
async fn take_screenshot(browser: &WebDriver, file: &Path) -> WebDriverResult<()> {
    click(browser, "#nodes tr:nth-child(3) button").await?;
    sleep(Duration::from_secs(20)).await;
    click(browser, "#upgrade-2").await?;
    sleep(Duration::from_secs(5)).await;
    click(browser, "#upgrade-2").await?;
    sleep(Duration::from_secs(25)).await;
    click(browser, "#kill-4").await?;
    sleep(Duration::from_secs(10)).await;
    browser.screenshot(file).await?;
    click(browser, "#kill-4").await?;
    wait_for_text(browser, "#sum", "all adds up").await
}

// On threads, since a browser that goes out of scope is closed by another one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires Chromium and chromedriver"]
async fn dashboard_shows_killed_member_without_mouse_or_colours() -> Result<(), Box<dyn Error>> {
    let (_driver, browser) = start_browser().await?;
    let mut cluster = programs::example("cluster");
    let cluster = cluster.args(["--port", "0", "--token", "sesame", "--load", "1"]);
    let (_cluster, address) = ProcessGuard::start(cluster, "the page is at ")?;

    browser.goto(&address).await?;
    wait_for_text(&browser, "#nodes tr:nth-child(5)", "✓ node-5").await?;
    let kill = browser.find(By::Id("kill-3")).await?;
    assert!(!kill.is_enabled().await?, "who has no token can only look");

    browser.goto(format!("{address}?token=sesame")).await?;
    wait_for_text(&browser, "#ring", "★").await?;
    wait_for_text(&browser, "#took", " ms").await?;
    if let Some(file) = env::var_os("GREENROOM_PICTURE") {
        take_screenshot(&browser, Path::new(&file)).await?;
    }
    press_with_keyboard(&browser, "kill-3").await?;
    // Neither is told by a colour alone.
    wait_for_text(&browser, "#kill-3[aria-pressed=true]", "").await?;
    wait_for_text(&browser, "#nodes tr:nth-child(3)", "✗ node-3").await?;
    wait_for_text(&browser, "#ring", "✗ node-3").await?;
    wait_for_text(&browser, "#ring", "seen by 0").await?;
    wait_for_text(&browser, "#story", "node-3 is killed").await?;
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
    // More at the same time, which ends in another order.
    for pressed in [true, false] {
        for fault in ["pause-2", "upgrade-2", "kill-2"] {
            click(&browser, &format!("#{fault}")).await?;
            wait_for_text(&browser, &format!("#{fault}[aria-pressed={pressed}]"), "").await?;
        }
    }
    click(&browser, "#nodes tr:nth-child(3) button").await?;
    wait_for_text(&browser, "#actors", "It does not answer.").await?;
    click(&browser, "#kill-3").await?;
    wait_for_text(&browser, "#nodes tr:nth-child(2)", "✓ node-2").await?;
    wait_for_text(&browser, "#nodes tr:nth-child(3)", "✓ node-3").await?;
    wait_for_text(&browser, "#sum", "all adds up").await?;

    click(&browser, "#nodes tr:nth-child(2) button").await?;
    wait_for_text(&browser, "#actors", "desk").await?;

    let log = browser.browser_log().await?;
    let errors: Vec<_> = log.iter().filter(|entry| entry.level == "SEVERE").collect();
    assert!(errors.is_empty(), "{errors:?}");

    let kill = r#"{ "trouble": "kill", "node": 1, "begins": true }"#;
    assert_eq!(
        http_request(&browser, "POST", "troubles", kill).await?.0,
        403,
        "it has no token"
    );
    let (_, targets) = http_request(&browser, "GET", "targets", "").await?;
    let targets: Value = serde_json::from_str(&targets)?;
    let node = targets[0]["targets"][4].as_str().ok_or("there are five")?;
    browser.goto(format!("http://{node}/metrics")).await?;
    wait_for_text(&browser, "pre", "greenroom_mailbox_max_utilization_ratio").await?;
    Ok(browser.quit().await?)
}
