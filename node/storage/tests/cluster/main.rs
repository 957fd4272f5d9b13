//! Tests of a StorageCluster with three members on loopback.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails if its setup does")]

mod absence;
mod common;
mod expiry;
mod faults;
mod health;
mod http;
mod layout;
mod limits;
mod naming;
mod openapi;
mod refill;
