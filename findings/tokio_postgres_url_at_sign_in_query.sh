#!/usr/bin/env bash
# tokio-postgres 0.7.19 takes the first `@` anywhere in a URL as the end of the credentials, even in
# the query. libpq looks for it only before the path, and `user@server` is a common form of user name.
# Seen: postgres://localhost/db?user=app@srv parses without an error, as host "srv" and user
# "localhost/db?user=app".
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
tokio-postgres = { version = "=0.7.19", default-features = false }
END
cat >src/main.rs <<'END'
use tokio_postgres::config::{Config, Host};

fn main() {
    let config: Config = "postgres://localhost/db?user=app@srv".parse().unwrap();
    assert_eq!(config.get_hosts(), [Host::Tcp("srv".into())]);
    assert_eq!(config.get_user(), Some("localhost/db?user=app"));
    assert_eq!(config.get_dbname(), None);
}
END
cargo run --quiet
echo "confirmed"
