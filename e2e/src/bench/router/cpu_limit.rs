//! Limits a server to a share of one processor, like a container's CPU limit. It uses signals, because cgroups need root.

use std::collections::HashMap;
use std::fs::{read_dir, read_to_string};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A server that has used its share is paused until it has earned that of this time. It can save up twice as much.
const PERIOD_S: f64 = 0.1;

/// The limit ends when this is dropped.
pub(super) struct CpuLimit {
    running: Sender<()>,
    thread: JoinHandle<f64>,
}

impl CpuLimit {
    /// Limits all descendants of this process together.
    pub(super) fn start(parent: u32, share: f64) -> Self {
        let (running, ended) = channel();
        Self { running, thread: std::thread::spawn(move || limit(parent.cast_signed(), share, &ended)) }
    }

    /// Returns the share that the server has used.
    pub(super) fn end(self) -> Result<f64> {
        drop(self.running);
        self.thread
            .join()
            .ok()
            .filter(|share| *share > 0.0)
            .context("cannot read a server's CPU time in /proc")
    }
}

fn limit(parent: i32, share: f64, ended: &Receiver<()>) -> f64 {
    let began = Instant::now();
    let mut checked = began;
    let mut earlier = cpu_times(parent);
    let (mut total_s, mut credit_s) = (0.0, 0.0);

    while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let times = cpu_times(parent);
        let used_s: f64 = times.iter().map(|(id, time)| time - earlier.get(id).unwrap_or(&0.0)).sum();
        let earned_s = std::mem::replace(&mut checked, Instant::now()).elapsed().as_secs_f64() * share;
        total_s += used_s;
        credit_s = f64::min(credit_s + earned_s - used_s, 2.0 * PERIOD_S * share);

        if credit_s < 0.0 {
            signal(&times, Signal::STOP);
            std::thread::sleep(Duration::from_secs_f64(PERIOD_S - credit_s / share));
            signal(&times, Signal::CONT);
        }
        earlier.extend(times);
    }
    total_s / began.elapsed().as_secs_f64()
}

/// The seconds that each descendant has used. Any of them may end meanwhile.
fn cpu_times(parent: i32) -> HashMap<i32, f64> {
    let mut times = HashMap::new();
    for thread in read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten() {
        let children = read_to_string(thread.path().join("children")).unwrap_or_default();
        for child in children.split(' ').filter_map(|id| id.parse::<i32>().ok()) {
            let statistics = read_to_string(format!("/proc/{child}/schedstat")).unwrap_or_default();
            if let Some(Ok(time_ns)) = statistics.split(' ').next().map(str::parse::<f64>) {
                times.insert(child, time_ns / 1e9);
                times.extend(cpu_times(child));
            }
        }
    }
    times
}

fn signal(processes: &HashMap<i32, f64>, signal: Signal) {
    for id in processes.keys().copied().filter_map(Pid::from_raw) {
        kill_process(id, signal).ok();
    }
}
