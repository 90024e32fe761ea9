//! Unknown, invalid and duplicate attributes and attribute arguments are rejected.

#![allow(unused)]

use greenroom::prelude::*;

struct Store;

#[actor]
impl Store {
    #[message(idempotent, retry)]
    async fn unknown(&mut self) {}

    #[message = "get"]
    async fn valued(&mut self) {}

    #[message]
    #[message]
    async fn twice(&mut self) {}

    #[message]
    #[started]
    async fn both(&mut self) {}

    #[stopped(always)]
    async fn closed(&mut self) {}

    #[message]
    const LIMIT: usize = 3;
}

struct Unknown;

#[actor(public)]
impl Unknown {}

struct Twice;

#[actor(msg = A, msg = B)]
impl Twice {}

struct Visible;

#[actor(pub, pub(crate))]
impl Visible {}

struct Nameless;

#[actor(remote = "")]
impl Nameless {}

struct Any<T>(T);

#[actor(remote = "tests/any@1")]
impl<T> Any<T> {
    #[message]
    fn put(&mut self, value: Vec<T>) {}
}

fn main() {}
