//! pgBackRest's files `backup.manifest`, `backup.info` and `archive.info`, in its format 5. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use quartet_client::database::Lsn;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;
use sha1::{Digest, Sha1};

/// An INI file whose values are JSON, and whose checksum is right.
pub(super) struct Ini(String);

/// What a base backup consists of.
pub struct Contents {
    /// Where the replay of WAL starts.
    pub(super) start: u64,
    /// The files in each object, by its name in the backup's folder. An object can bundle several files, which are in order.
    pub(super) objects: BTreeMap<String, Vec<Stored>>,
    /// The same for the unchanged files of a differential backup. They are in the folder of its full backup.
    pub(super) inherited: BTreeMap<String, Vec<Stored>>,
    /// PostgreSQL's files in which the checksum of a page was wrong.
    damaged: Vec<String>,
}

/// A compressed file within an object.
pub(super) struct Stored {
    pub(super) range: Range<u64>,
    pub(super) sha1: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct File {
    size: u64,
    repo_size: Option<u64>,
    #[serde(rename = "bni")]
    bundle: Option<u64>,
    #[serde(rename = "bno", default)]
    offset: u64,
    #[serde(rename = "rck")]
    repo_sha1: Option<String>,
    checksum_page: Option<bool>,
    /// The label of the backup that has the file.
    reference: Option<String>,
}

impl Ini {
    /// None if it is damaged. The checksum is that of the content as one JSON object.
    pub(super) fn parse(text: Vec<u8>) -> Option<Self> {
        let (ini, mut sha1, mut last) = (Self(String::from_utf8(text).ok()?), Sha1::new(), None);
        for (section, key, value) in ini.entries().filter(|(_, key, _)| *key != "backrest-checksum") {
            sha1.update(match last.replace(section) {
                None => format!("{{\"{section}\":{{"),
                Some(last) if last != section => format!("}},\"{section}\":{{"),
                Some(_) => ",".into(),
            });
            sha1.update(format!("{}:{value}", json!(key)));
        }
        let sha1 = hex::encode(sha1.chain_update("}}").finalize());
        (ini.value("backrest", "backrest-checksum") == Some(sha1)).then_some(ini)
    }

    pub(super) fn section(&self, name: &str) -> impl Iterator<Item = (&str, &str)> {
        self.entries().filter(move |(section, ..)| *section == name).map(|(_, key, value)| (key, value))
    }

    pub(super) fn value<T: DeserializeOwned>(&self, section: &str, key: &str) -> Option<T> {
        serde_json::from_str(self.section(section).find(|(found, _)| *found == key)?.1).ok()
    }

    fn entries(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let mut section = "";
        self.0.lines().filter(|line| !line.is_empty()).filter_map(move |line| {
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                section = name;
                return None;
            }
            // The name of a file may contain `=`.
            let at = line.find("={\"").or_else(|| line.find("={}")).or_else(|| line.find('='));
            Some(at.map_or((section, line, ""), |at| (section, &line[..at], &line[at + 1..])))
        })
    }
}

impl Contents {
    /// None if the manifest has an unknown form.
    pub(super) fn of(manifest: &Ini) -> Option<Self> {
        manifest.value::<u32>("backrest", "backrest-format").filter(|format| *format == 5)?;
        let Lsn(start) = manifest.value::<String>("backup", "backup-lsn-start")?.parse().ok()?;
        let full = manifest.value::<String>("backup", "backup-prior");
        let mut contents =
            Self { start, objects: BTreeMap::new(), inherited: BTreeMap::new(), damaged: Vec::new() };
        for (name, file) in manifest.section("target:file") {
            let file: File = serde_json::from_str(file).ok()?;
            if file.checksum_page == Some(false) {
                contents.damaged.push(name.trim_start_matches("pg_data/").to_owned());
            }
            if file.size > 0 {
                let object = file.bundle.map_or_else(|| format!("{name}.zst"), |it| format!("bundle/{it}"));
                let range = file.offset..file.offset.checked_add(file.repo_size.unwrap_or(file.size))?;
                let objects = match file.reference {
                    None => &mut contents.objects,
                    label if label == full => &mut contents.inherited,
                    Some(_) => return None,
                };
                objects.entry(object).or_default().push(Stored { range, sha1: file.repo_sha1? });
            }
        }
        for files in contents.objects.values_mut().chain(contents.inherited.values_mut()) {
            files.sort_by_key(|file| file.range.start);
        }
        (!contents.objects.is_empty()).then_some(contents)
    }

    /// The size in the bucket.
    pub fn bytes(&self) -> u64 {
        self.objects.values().map(|files| end(files)).sum()
    }

    /// What a restore downloads.
    pub fn restored_bytes(&self) -> u64 {
        let inherited = self.inherited.values().flatten().map(|file| file.range.end - file.range.start);
        self.bytes() + inherited.sum::<u64>()
    }

    /// pgBackRest copies damaged pages, and succeeds.
    pub fn damage(&self) -> Option<String> {
        let (first, others) = self.damaged.split_first()?;
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        Some(format!("PostgreSQL has damaged pages (wrong checksums) in the file {first}{others}"))
    }
}

/// The end of the last file in an object.
pub(super) fn end(files: &[Stored]) -> u64 {
    files.last().map_or(0, |file| file.range.end)
}
