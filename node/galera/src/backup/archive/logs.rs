//! The binary logs on the volume, and the proof that they lack no transaction.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::binlog;
use crate::server::config::UNLOGGED_DATABASE;
use crate::volume::Volume;

/// Lines of my.cnf after the user's. After a crash the binary log decides what is committed, so it must be synced.
/// The manager removes old logs itself.
const CONFIG: &str = "
log_bin_index = quartet-binlog.index
log_slave_updates = ON
sync_binlog = 1
binlog_checksum = CRC32
log_bin_compress = OFF
binlog_annotate_row_events = OFF
max_binlog_size = 16M
binlog_expire_logs_seconds = 0
gtid_strict_mode = OFF
loose_max_binlog_total_size = 0
loose_slave_connections_needed_for_purge = 0
";
const PREFIX: &str = "quartet-binlog";
const INDEX: &str = "quartet-binlog.index";
/// Contains the [`Span`]. Every manager replaces this temporary file when it starts a server. So the proof is also gone
/// after an earlier release has run the server without a log.
const SPAN: &str = ".grastate.dat.new";

/// The files from `first` on contain every change of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    id: Uuid,
    pub(super) first: u32,
    #[serde(default)]
    pub(super) stem: Stem,
}

/// The logs' name without the number. If consumers can read them, it has the member's ordinal: then no other member
/// accepts a position in these files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stem(pub(crate) Option<u16>);

impl Stem {
    pub(crate) fn config(self) -> String {
        let transfers = if self.0.is_some() { "[sst]\nsst-max-binlogs = 0\n[mysqld]\n" } else { "" };
        format!("{CONFIG}binlog_ignore_db = {UNLOGGED_DATABASE}\nlog_bin = {}\n{transfers}", self.text())
    }

    pub(crate) fn name(self, file: u32) -> String {
        format!("{}.{file:06}", self.text())
    }

    /// The argument for [`path`].
    pub(super) fn within(self, data: &Path) -> PathBuf {
        data.join(self.text())
    }

    fn text(self) -> String {
        self.0.map_or_else(|| PREFIX.to_owned(), |ordinal| format!("{PREFIX}-{ordinal}"))
    }
}

/// The user's setting that turns the log off, moves it, encrypts it, or leaves something out of it.
pub(crate) fn conflict(config: &str) -> Option<String> {
    let name =
        |line: &str| line.split('=').next().unwrap_or_default().trim().to_lowercase().replace('-', "_");
    config.lines().map(name).find(|name| {
        let bare = ["loose_", "skip_", "disable_", "enable_"]
            .iter()
            .fold(name.as_str(), |name, word| name.trim_start_matches(word));
        let starts = ["log_bin_i", "log_ba", "binlog_do", "binlog_ig", "encrypt_b", "replicate_"];
        bare == "log_bin" || starts.iter().any(|start| bare.starts_with(start))
    })
}

/// How long the user's settings keep logs, if they say it. Zero means forever, as in MariaDB.
pub(super) fn retention(config: &str) -> Option<Duration> {
    config.lines().rev().find_map(|line| {
        let (name, value) = line.split('#').next()?.split_once('=')?;
        let unit = match name.trim().to_lowercase().replace('-', "_").trim_start_matches("loose_") {
            "binlog_expire_logs_seconds" => 1.0,
            "expire_logs_days" => 86_400.0,
            _ => return None,
        };
        let number: f64 = value.trim().trim_matches(['"', '\'']).parse().unwrap_or(0.0);
        Some(
            Duration::try_from_secs_f64(number * unit)
                .ok()
                .filter(|it| !it.is_zero())
                .unwrap_or(Duration::MAX),
        )
    })
}

/// The logs of the last server, if it wrote any. Its crash recovery needs them.
pub(crate) fn existing(data: &Path) -> io::Result<Option<Stem>> {
    let index = match fs::read(data.join(INDEX)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let last = String::from_utf8_lossy(&index).rsplit(['/', '\n']).find_map(parse);
    Ok(Some(last.unwrap_or_default().0))
}

/// Deletes the logs before a start, unless the server continues them from this seqno. Pass the result to [`keep`].
pub(crate) fn before_start(data: &Path, seqno: Option<u64>) -> io::Result<Option<Span>> {
    if let (Some(seqno), Some(span), Some(stem)) = (seqno, read_span(data), existing(data)?) {
        let mut newest_first = files(data, span)?.into_iter().rev();
        let last =
            newest_first.find_map(|(file, _)| binlog::last_seqno(&data.join(stem.name(file))).transpose());
        // The log must have nothing that the data lacks.
        if last.is_none_or(|last| last.is_ok_and(|last| last <= seqno)) {
            return Ok(Some(span));
        }
    }
    remove(&data.join(SPAN))?;
    remove(&data.join(INDEX))?;
    remove_all(data, PREFIX).map(|()| None)
}

/// Called when the server has its data. `is_replaced`: an SST has replaced the data, which no log shows.
pub(crate) fn after_start(data: &Path, is_replaced: bool) -> io::Result<()> {
    if is_replaced {
        remove(&data.join(SPAN))?;
    }
    if read_span(data).is_none()
        && let Some(stem) = existing(data)?
    {
        let all = Span { id: Uuid::new_v4(), first: 0, stem };
        keep(data, files(data, all)?.last().map(|(first, _)| Span { first: *first, ..all }))?;
    }
    Ok(())
}

pub(crate) fn keep(data: &Path, span: Option<Span>) -> io::Result<()> {
    span.map_or(Ok(()), |span| fs::write(data.join(SPAN), serde_json::to_vec(&span)?))
}

/// The logs that are proven complete. None while the data may be replaced.
pub(super) fn span(volume: &Volume) -> Option<Span> {
    matches!(volume.joining(), Ok(None)).then(|| read_span(volume.data()))?
}

fn read_span(data: &Path) -> Option<Span> {
    serde_json::from_slice(&fs::read(data.join(SPAN)).ok()?).ok()
}

/// The logs' numbers and sizes, oldest first.
pub(super) fn files(data: &Path, span: Span) -> io::Result<Vec<(u32, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        if let Some((stem, file)) = entry.file_name().to_str().and_then(parse)
            && stem == span.stem
            && file >= span.first
        {
            files.push((file, entry.metadata()?.len()));
        }
    }
    files.sort_unstable();
    Ok(files)
}

pub(crate) fn number(name: &str) -> Option<u32> {
    parse(name).map(|(_, file)| file)
}

pub(crate) fn parse(name: &str) -> Option<(Stem, u32)> {
    let (ordinal, file) = name.strip_prefix(PREFIX)?.split_once('.')?;
    Some((Stem(ordinal.strip_prefix('-').and_then(|it| it.parse().ok())), file.parse().ok()?))
}

pub(super) fn path(stem: &Path, file: u32) -> PathBuf {
    stem.with_extension(format!("{file:06}"))
}

/// Removes files by `prefix`. It contains a hyphen, which the folder of a database never does.
pub(super) fn remove_all(data: &Path, prefix: &str) -> io::Result<()> {
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(prefix) {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
