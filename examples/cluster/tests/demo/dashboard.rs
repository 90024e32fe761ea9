//! The dashboard's link and history, without a browser.

use std::error::Error;
use std::io::{self, BufRead as _, BufReader, Lines, Write as _};
use std::net::TcpStream;
use std::process::Stdio;
use std::sync::PoisonError;
use std::time::Duration;

use greenroom_support::child::Process;
use greenroom_support::programs;
use serde_json::Value;
use tempfile::TempDir;

use crate::SERIAL;
use crate::history::{History, MAX_POINTS, Sample};

/// Sends a request and returns the lines of the response, which HTTP/1.0 does not split into
/// chunks.
fn request(
    address: &str,
    route: &str,
    token: &str,
    body: &str,
) -> io::Result<Lines<BufReader<TcpStream>>> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;

    let request = format!(
        "{route} HTTP/1.0\r\nx-token: {token}\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes())?;

    Ok(BufReader::new(stream).lines())
}

/// Connects like a new page, and returns the first history that has at least `points` points.
fn history(address: &str, points: usize) -> Result<Vec<Value>, Box<dyn Error>> {
    // The limit ends a stream that has only keep-alive comments.
    for line in request(address, "GET /state", "", "")?.take(40) {
        if let Some(state) = line?.strip_prefix("data:") {
            let state: Value = serde_json::from_str(state)?;
            let history = state["history"].as_array().ok_or("there is no history")?;
            if history.len() >= points {
                return Ok(history.clone());
            }
        }
    }

    Err(format!("the history did not reach {points} points").into())
}

#[test]
fn printed_link_allows_faults_and_a_late_page_gets_the_history() -> Result<(), Box<dyn Error>> {
    let _guard = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = TempDir::new()?;
    let mut command = programs::example("cluster");
    command.args("--port 0 --nodes 3 --load 1 --data".split(' '));

    // The nodes exit when the program is killed.
    let mut program = Process::spawn(command.arg(dir.path()).stdout(Stdio::piped()));
    let link = program.wait_for_line("dashboard listening on http://");
    let parts = link.split_once("/#token=");
    let (address, token) = parts.ok_or_else(|| format!("no token in {link:?}"))?;
    assert_eq!(token.len(), 32);

    let early = history(address, 3)?;
    let late = history(address, 0)?;
    assert!(late.starts_with(&early), "{early:?} {late:?}");

    let fault = r#"{ "fault": "slow-bank", "active": true }"#;
    for (token, status) in [("", " 403 "), (&token[1..], " 403 "), (token, " 200 ")] {
        let mut response = request(address, "POST /faults", token, fault)?;
        let status_line = response.next().ok_or("there is no response")??;
        assert!(status_line.contains(status), "{token:?}: {status_line}");
    }

    Ok(())
}

#[test]
fn history_is_bounded_and_covers_the_whole_run_evenly() {
    let mut history = History::default();
    for second in 1..=100_000_u32 {
        history.push(Sample {
            uptime_secs: second.into(),
            finished: u64::from(second) * 10,
            p50_ms: 1.0,
            p99_ms: if second == 777 { 900.0 } else { 2.0 },
        });
        assert!(history.points.len() <= MAX_POINTS);
    }

    let (last, full) = history.points.split_last().unwrap();
    assert_eq!(last.finished, 1_000_000);
    assert!(full.len() >= MAX_POINTS / 2);

    for (point, number) in full.iter().zip(1..) {
        assert_eq!(point.finished, full[0].finished * number);
    }

    assert_eq!(full.iter().filter(|point| point.p99_ms > 2.0).count(), 1);
}
