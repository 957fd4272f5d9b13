//! Prints the steps of a run and their durations.

use std::future::Future;
use std::time::Instant;

use anyhow::{Context, Result};

#[derive(Debug)]
pub struct Progress {
    started: Instant,
}

impl Default for Progress {
    fn default() -> Self {
        Self { started: Instant::now() }
    }
}

impl Progress {
    /// Prints the title, runs the step, then prints its outcome and duration.
    pub async fn step<T>(&self, title: &str, work: impl Future<Output = Result<(T, String)>>) -> Result<T> {
        println!("==> {title}");
        let started = Instant::now();
        let done = work.await;
        let took = started.elapsed();
        let (value, outcome) = done.with_context(|| format!("step \"{title}\" failed after {took:.1?}"))?;
        println!("    [{took:.1?}] {outcome}");
        Ok(value)
    }

    pub fn note(&self, text: &str) {
        println!("    {text}");
    }

    /// Prints a note with the time since `since`.
    pub fn took(&self, since: Instant, text: &str) {
        println!("    [{:.1?}] {text}", since.elapsed());
    }

    pub fn finish(&self, text: &str) {
        println!("==> [{:.1?}] {text}", self.started.elapsed());
    }
}
