#!/usr/bin/env bash
# async-graphql 7.2.1 runs a mutation field once per occurrence. The GraphQL specification (October
# 2021, section 6.3.2, Field Collection) groups fields by response key and executes each group once.
# Seen: two fragments that both select `increment` raise the counter to 2. The response has one
# `increment` key and no error.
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
async-graphql = { version = "=7.2.1", default-features = false }
futures-executor = "0.3"
END
cat >src/main.rs <<'END'
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use async_graphql::{EmptySubscription, Object, Schema};

static COUNT: AtomicU32 = AtomicU32::new(0);

struct Query;

#[Object]
impl Query {
    async fn count(&self) -> u32 {
        COUNT.load(SeqCst)
    }
}

struct Mutation;

#[Object]
impl Mutation {
    async fn increment(&self) -> bool {
        COUNT.fetch_add(1, SeqCst);
        true
    }
}

fn main() {
    let schema = Schema::new(Query, Mutation, EmptySubscription);
    let query = "mutation { ...A ...B }
        fragment A on Mutation { increment }
        fragment B on Mutation { increment }";
    let response = futures_executor::block_on(schema.execute(query));
    assert!(response.is_ok(), "{response:?}");
    assert_eq!(response.data.to_string(), "{increment: true}");
    assert_eq!(COUNT.load(SeqCst), 2);
}
END
cargo run --quiet
echo "confirmed"
