//! Passes the server's slow log to standard output, each entry as one line of JSON.
//!
//! Clients choose its text, so it has a named pipe of its own, and nothing evaluates it. The manager logs to standard
//! error, and never waits for it. Nor does the server: entries that cannot be written in time are dropped.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;

/// The rest of an entry is left out.
const ENTRY_BYTES_MAX: usize = 8 << 10;
/// Entries that wait to be written.
const ENTRIES_MAX: usize = 1024;
const BYTES_PER_SECOND_MAX: u32 = 1 << 20;
/// An entry begins with the first, unless the previous one had the same second. Then it begins with the second.
const TIME: &[u8] = b"# Time: ";
const USER: &[u8] = b"# User@Host: ";
/// The hash of a password is `*` and so many hexadecimal digits.
const HASH_DIGITS: usize = 40;

/// The lines of my.cnf. The user's lines come later, and override them.
///
/// An import and a restore repeat the statements of another server, which can have passwords.
pub(crate) fn config(run: &Path) -> String {
    format!("slow_query_log_file = {}\nlog_slow_slave_statements = OFF\n", path(run).display())
}

/// Creates the pipe, and reads it as long as the manager runs. `run`: the directory of the server's socket.
pub(crate) fn forward(run: &Path) -> io::Result<()> {
    fs::create_dir_all(run)?;
    copy(open_pipe(&path(run))?, io::stdout())
}

fn path(run: &Path) -> PathBuf {
    run.join("slow-log.pipe")
}

#[cfg(target_os = "linux")]
fn open_pipe(path: &Path) -> io::Result<File> {
    use rustix::fs::{CWD, Mode, mkfifoat};
    const PIPE_BYTES: usize = 1 << 20;

    quartet_supervise::state::remove(path)?;
    mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR)?;
    // With a writer of our own, the pipe does not end when a server closes it.
    let pipe = File::options().read(true).write(true).open(path)?;
    // If the system does not allow a larger pipe, it holds 64 KiB.
    let _ = rustix::pipe::fcntl_setpipe_size(&pipe, PIPE_BYTES);
    Ok(pipe)
}

#[cfg(not(target_os = "linux"))]
fn open_pipe(_: &Path) -> io::Result<File> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "members of a GaleraCluster run only on Linux"))
}

/// Uses threads of its own, because both can block for ever, and tokio would wait for them at the exit.
fn copy(from: impl Read + Send + 'static, to: impl Write + Send + 'static) -> io::Result<()> {
    let (queue, waiting) = sync_channel(ENTRIES_MAX);
    let dropped = Arc::new(AtomicU64::new(0));
    let to_report = Arc::clone(&dropped);

    let offer = move |entry: Entry| {
        if queue.try_send(entry).is_err() {
            dropped.fetch_add(1, Ordering::Relaxed);
        }
    };
    thread::Builder::new().spawn(move || {
        if let Err(error) = read(from, offer) {
            tracing::error!(%error, "cannot read the slow log");
        }
    })?;
    thread::Builder::new().spawn(move || write(&waiting, &to_report, to))?;
    Ok(())
}

fn read(from: impl Read, mut take: impl FnMut(Entry)) -> io::Result<()> {
    let mut from = BufReader::with_capacity(64 << 10, from);
    let (mut entry, mut line) = (Entry::default(), Vec::new());
    let mut starts_line = true;

    while (&mut from).take(ENTRY_BYTES_MAX as u64).read_until(b'\n', &mut line)? > 0 {
        if starts_line && entry.ends_before(&line) {
            take(std::mem::take(&mut entry));
        }
        entry.push(&line);

        // The next entry may not come for hours.
        if line.ends_with(b";\n") && from.buffer().is_empty() {
            take(std::mem::take(&mut entry));
        }
        starts_line = line.ends_with(b"\n");
        line.clear();
    }
    Ok(())
}

fn write(waiting: &Receiver<Entry>, dropped: &AtomicU64, mut to: impl Write) {
    for entry in waiting {
        let line = entry.line(dropped.swap(0, Ordering::Relaxed));
        if to.write_all(line.as_bytes()).is_err() {
            dropped.fetch_add(1, Ordering::Relaxed);
        }
        thread::sleep(Duration::from_secs(line.len() as u64) / BYTES_PER_SECOND_MAX);
    }
}

#[derive(Debug, Default)]
struct Entry {
    text: Vec<u8>,
    lines: usize,
    omitted_bytes: usize,
}

impl Entry {
    fn ends_before(&self, line: &[u8]) -> bool {
        let has_only_time = self.lines == 1 && self.text.starts_with(TIME);
        self.lines > 0 && (line.starts_with(TIME) || (line.starts_with(USER) && !has_only_time))
    }

    fn push(&mut self, line: &[u8]) {
        let (kept, omitted) = line.split_at(line.len().min(ENTRY_BYTES_MAX - self.text.len()));
        self.text.extend(kept);
        self.omitted_bytes += omitted.len();
        self.lines += 1;
    }

    /// It has the form of the manager's log. `dropped`: how many entries were lost since the last line.
    fn line(&self, dropped: u64) -> String {
        let mut text = without_hashes(String::from_utf8_lossy(&self.text).trim_end());
        if self.omitted_bytes > 0 {
            text = format!("{text} /* {} more bytes */;", self.omitted_bytes);
        }

        let mut fields = json!({"message": text});
        if dropped > 0 {
            fields["dropped"] = dropped.into();
        }
        let timestamp = Timestamp::now().to_string();
        format!(
            "{}\n",
            json!({"timestamp": timestamp, "level": "INFO", "fields": fields, "target": "slow_query"})
        )
    }
}

/// A member of an earlier release does not keep its statements on accounts out of this log.
fn without_hashes(text: &str) -> String {
    let mut parts = text.split('*');
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_hash = part.bytes().take_while(u8::is_ascii_hexdigit).count() == HASH_DIGITS;
        shown.extend(if is_hash { ["*hidden", &part[HASH_DIGITS..]] } else { ["*", part] });
    }
    shown
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    fn entry(statement: &str) -> String {
        format!("# User@Host: app[app] @  [10.0.0.7]\n# Query_time: 2.0\nSET timestamp=1;\n{statement};\n")
    }

    fn message(line: &str) -> String {
        let line: Value = serde_json::from_str(line).unwrap();
        assert_eq!(line["target"], "slow_query");
        line["fields"]["message"].as_str().unwrap().to_owned()
    }

    fn lines(log: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        read(log, |entry| lines.push(entry.line(0))).unwrap();
        lines
    }

    #[test]
    fn each_entry_is_one_line() {
        let entries =
            [format!("# Time: 270101  7:00:00\n{}", entry("DO 1")), entry("BEGIN DO 1;\nDO '\"';\nEND")];
        let messages: Vec<_> =
            lines(entries.concat().as_bytes()).iter().map(|it| message(it) + "\n").collect();
        assert_eq!(messages, entries);
    }

    #[test]
    fn a_long_entry_is_cut_and_the_next_one_is_whole() {
        let (long, next) = (entry(&"x".repeat(100_000)), entry("DO 2"));
        let lines = lines(format!("{long}{next}").as_bytes());

        let omitted = long.len() - ENTRY_BYTES_MAX;
        assert_eq!(message(&lines[0]), format!("{} /* {omitted} more bytes */;", &long[..ENTRY_BYTES_MAX]));
        assert_eq!((lines.len(), message(&lines[1]) + "\n"), (2, next));
    }

    #[test]
    fn only_hashes_are_hidden() {
        let statement = "SELECT *, 2*3, '*é', '*B69027D44F6E5EDC07F1AEAD1477967B16F28227'";
        assert_eq!(without_hashes(statement), "SELECT *, 2*3, '*é', '*hidden'");
    }

    #[test]
    fn the_server_does_not_wait_for_a_stuck_log_and_dropped_entries_are_counted() {
        const ENTRIES: u64 = 20_000;
        let ((from, mut server), (log, to)) = (io::pipe().unwrap(), io::pipe().unwrap());
        copy(from, to).unwrap();

        for _ in 0..ENTRIES {
            server.write_all(entry("DO 1").as_bytes()).unwrap();
        }
        drop(server);

        let (mut written, mut dropped) = (0, 0);
        for line in BufReader::new(log).lines() {
            let line: Value = serde_json::from_str(&line.unwrap()).unwrap();
            written += 1;
            dropped += line["fields"]["dropped"].as_u64().unwrap_or(0);
        }
        assert!(dropped > 0 && written + dropped >= ENTRIES, "{written} and {dropped}");
    }

    proptest! {
        #[test]
        fn no_text_leaves_its_line(text in proptest::collection::vec(any::<u8>(), 0..20_000)) {
            for line in lines(&[entry("DO").as_bytes(), &text, b";\n"].concat()) {
                prop_assert!(line.len() < 7 * ENTRY_BYTES_MAX && !line.trim_end().contains(['\n', '\r']));
                message(&line);
            }
        }
    }
}
