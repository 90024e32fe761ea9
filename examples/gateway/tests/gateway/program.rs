//! Runs the example as a child process.

use std::process::Stdio;

use anyhow::{Context, Error, Result};
use greenroom_support::child::Process;
use greenroom_support::programs;

use crate::client::{Call, Client, PROTOCOLS};
use crate::server::MAX_TIMEOUT;

#[tokio::test]
async fn program_serves_all_protocols() -> Result<()> {
    let mut process = Process::spawn(
        programs::example("gateway")
            .args(["--listen", "127.0.0.1:0"])
            .stdout(Stdio::piped()),
    );
    let line = process.wait_for_line("listening on ");
    let (address, _) = line.split_once(';').context("expected an address")?;
    let client = Client::new(address.parse()?)?;

    for protocol in PROTOCOLS {
        let reply = client
            .call(protocol, Call::Get("apple"), MAX_TIMEOUT)
            .await?;
        let stock = reply.map_err(Error::msg)?;
        assert_eq!(stock.available, 100, "{protocol:?}");
    }

    Ok(())
}
