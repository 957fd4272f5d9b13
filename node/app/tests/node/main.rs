//! Tests of the program as separate processes. They need no other server, and no client but ours.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test ends where its setting does not hold")]

mod by_hand;
mod cluster;
mod copies;
mod link;
mod lock_run;
mod logs;
mod managed;
mod queues;
mod security;
mod storage;
