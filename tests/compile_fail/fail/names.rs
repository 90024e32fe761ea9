//! A message name must not be reserved, and must map to a valid, unique variant name.

#![allow(unused)]

use greenroom::prelude::*;

struct Store;

#[actor]
impl Store {
    #[message]
    async fn stop(&mut self) {}

    #[message]
    async fn id(&mut self) -> u64 {
        0
    }

    #[message]
    async fn clone(&mut self) {}

    #[message]
    async fn get_all(&mut self) {}

    #[message]
    async fn get__all(&mut self) {}

    #[message]
    async fn self_(&mut self) {}

    #[message]
    async fn _1(&mut self) {}

    #[message]
    async fn resize(&mut self, width: usize) {}
}

fn main() {}
