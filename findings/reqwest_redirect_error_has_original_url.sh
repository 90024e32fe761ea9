#!/usr/bin/env bash
# reqwest 0.13.5 reports a failure to connect to the target of a redirect with the URL of the
# original request. `is_connect` and `url` are then the same as for a request that was never sent.
# Seen: a POST is answered with a 303 to a closed port. The error is "error sending request for url
# (URL of the POST)", although that server responded.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir src
cat >Cargo.toml <<'END'
[package]
name = "finding"
edition = "2024"

[dependencies]
reqwest = { version = "=0.13.5", default-features = false, features = ["blocking"] }
END
cat >src/main.rs <<'END'
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

fn main() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/pay", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let response = "HTTP/1.1 303 See Other\r\nlocation: http://127.0.0.1:1/receipt\r\n\r\n";
        stream.write_all(response.as_bytes()).unwrap();
        head
    });
    let client = reqwest::blocking::Client::builder().no_proxy().build().unwrap();
    let error = client.post(&url).send().unwrap_err();
    assert_eq!(server.join().unwrap()[0], "POST /pay HTTP/1.1");
    assert!(error.is_connect() && !error.is_redirect());
    assert_eq!(error.to_string(), format!("error sending request for url ({url})"));
}
END
cargo run --quiet
echo "confirmed"
