//! Opens a store: reads the disk, repairs the effects of crashes and detects damage.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Bytes, BytesMut};
use quartet_raft::{HardState, Index, Position};

use super::log::{BLANK, Current, Segment, Store, update_highest};
use super::record::{self, Body, Place};
use super::replay::{Replay, Snapshots};
use super::segment::{self, Header};
use super::{Opened, StoreError, StoreSettings, packs, sealed};
use crate::GroupId;
use crate::disk::{Disk, DiskFile};
use crate::wire::codec::{decode, encode};

/// While this file exists, all data is being deleted.
const WIPING: &str = "wiping";
const REWRITTEN: &str = "log.tmp";

/// The end of the log.
struct End {
    /// The valid part of the last segment.
    last: Bytes,
    unlogged: Vec<(GroupId, Position)>,
}

impl<D: Disk> Store<D> {
    /// Reads all data. If there is no damage, writes and syncs the end of the log again: the data may be only in the
    /// page cache, after a failed sync of an earlier process. If there is damage, changes nothing.
    pub fn open(disk: D, mut settings: StoreSettings) -> Result<(Self, Opened), StoreError> {
        settings.segment_bytes = settings.segment_bytes.max(StoreSettings::SEGMENT_BYTES_MIN);
        let names = list(&disk)?;
        if names.iter().any(|name| name == WIPING) {
            Self::wipe(&disk)?;
        }
        let mut opened = Opened::default();
        let mut store = Self {
            disk,
            settings,
            damage: None,
            segments: VecDeque::new(),
            current: None,
            spare_bytes: None,
            next_sequence: 1,
            durable: 0,
            hard_states: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            pending_snapshots: VecDeque::new(),
            skipped: BTreeMap::new(),
        };
        match store.recover(&mut opened) {
            Ok(mut end) => {
                let is_empty = opened.identity.as_ref().is_none_or(|identity| identity.cluster.is_none());
                if is_empty {
                    store.discard_groups(&mut end);
                    opened.groups.clear();
                }
                store.finish_recovery(&end)?;
                if is_empty {
                    store.discard_snapshots()?;
                }
            }
            Err(StoreError::Damaged(damage)) => {
                store.damage = Some(damage.clone());
                opened.damage = Some(damage);
                opened.groups.clear();
            }
            Err(error) => return Err(error),
        }
        Ok((store, opened))
    }

    /// Removes all data durably. If a crash interrupts it, the next `open` continues.
    pub fn wipe(disk: &D) -> Result<(), StoreError> {
        if !list(disk)?.iter().any(|name| name == WIPING) {
            disk.create(WIPING, 0).map_err(StoreError::io("create", WIPING))?;
        }
        disk.sync_names().map_err(StoreError::io("sync the name of", WIPING))?;
        for name in list(disk)?.iter().filter(|name| is_ours(name)) {
            disk.remove(name).map_err(StoreError::io("remove", name))?;
        }
        disk.sync_names().map_err(StoreError::io("sync the removal of", "everything"))?;
        disk.remove(WIPING).map_err(StoreError::io("remove", WIPING))?;
        disk.sync_names().map_err(StoreError::io("sync the removal of", WIPING))
    }

    fn recover(&mut self, opened: &mut Opened) -> Result<End, StoreError> {
        let names = list(&self.disk)?;
        if names.iter().any(|name| name == sealed::IDENTITY) {
            opened.identity = Some(sealed::read(&self.disk, sealed::IDENTITY)?);
        }
        let mut snapshots = Snapshots::new();
        for (group, indexes) in sealed::numbered(sealed::SNAPSHOT_PREFIX, &names) {
            let newest = Index(indexes.last().copied().unwrap_or_default());
            snapshots.insert(group, sealed::read_snapshot(&self.disk, group, newest)?);
        }
        let mut replay = Replay::default();
        let last = self.read_log(&names, &mut replay)?;
        if opened.identity.is_none() && (!replay.is_empty() || !snapshots.is_empty() || self.number() > 1) {
            return damaged(format!("the file {} is missing, but there is a log", sealed::IDENTITY));
        }
        if opened.identity.is_some() && self.segments.is_empty() {
            return damaged(format!("the log is missing, but the file {} exists", sealed::IDENTITY));
        }
        self.snapshots = snapshots.iter().map(|(group, (meta, _))| (*group, meta.last.index)).collect();
        let unlogged = replay.unlogged(&snapshots);
        let groups = replay.finish(snapshots).map_err(StoreError::Damaged)?;
        self.hard_states = groups
            .iter()
            .map(|(group, found)| (*group, found.recovered.hard_state))
            .filter(|(_, state)| *state != HardState::default())
            .collect();
        opened.groups = groups;
        for (group, packs) in packs::open(&self.disk, &names)? {
            opened.groups.entry(group).or_default().packs = packs;
        }
        Ok(End { last, unlogged })
    }

    /// Reads all segments. Returns the valid part of the last one.
    fn read_log(&mut self, names: &[String], replay: &mut Replay) -> Result<Bytes, StoreError> {
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment::number(name)).collect();
        numbers.sort_unstable();
        let mut last = Bytes::new();
        let mut blank = None;
        for number in numbers {
            let name = segment::name(number);
            let bytes = sealed::read_whole(&self.disk, &name)?;
            let first_sequence = match segment::decode_header(number, &bytes) {
                Header::Started { first_sequence } => first_sequence,
                Header::Blank => {
                    // Until the first sync of a segment has finished, none of its records proves that others are
                    // durable. If one does, the header was lost later.
                    let from = Place { segment: number, offset: 0 };
                    if let Some(offset) = record::find_proof(&bytes, from, self.next_sequence) {
                        return damaged(format!(
                            "the header of {name} is missing, but there is a record at offset {offset}"
                        ));
                    }
                    blank.get_or_insert(number);
                    continue;
                }
                Header::Bad => {
                    return damaged(format!("the header of {name} (offset 0) is invalid"));
                }
            };
            if let Some(gap) = blank {
                return damaged(format!("{} is empty, but the later {name} is not", segment::name(gap)));
            }
            self.check_follows(number, first_sequence)?;
            let end = self.read_records(number, first_sequence, &bytes, replay)?;
            last = bytes.slice(..end);
        }
        Ok(last)
    }

    /// Checks that all records before a segment exist. Its header proves that they were durable.
    fn check_follows(&self, number: u64, first_sequence: u64) -> Result<(), StoreError> {
        let Some(before) = self.segments.back() else { return Ok(()) };
        if before.number + 1 != number {
            return damaged(format!("{} is missing", segment::name(before.number + 1)));
        }
        if self.next_sequence != first_sequence {
            return damaged(format!(
                "{} ends with record {}, but it was durable up to record {}",
                segment::name(before.number),
                self.next_sequence - 1,
                first_sequence - 1,
            ));
        }
        Ok(())
    }

    fn read_records(
        &mut self,
        number: u64,
        first_sequence: u64,
        bytes: &[u8],
        replay: &mut Replay,
    ) -> Result<usize, StoreError> {
        let name = segment::name(number);
        let mut highest: BTreeMap<GroupId, Index> = BTreeMap::new();
        let mut place = Place { segment: number, offset: segment::HEADER_BYTES };
        let mut sequence = first_sequence;
        while let Some(found) = record::read(bytes, place).filter(|found| found.sequence == sequence) {
            let at = place.offset;
            let body = match decode(found.body) {
                Ok(body) => body,
                Err(why) => {
                    return damaged(format!("{name}: cannot decode the record at offset {at}: {why}"));
                }
            };
            if let Body::Entries { group, entries } = &body {
                let before = self.segments.iter_mut().map(|segment| &mut segment.highest);
                update_highest(before.chain([&mut highest]), *group, entries);
            }
            if let Err(why) = replay.record(body) {
                return damaged(format!("{name}, offset {at}: {why}"));
            }
            place.offset = found.end;
            sequence += 1;
        }
        if let Some(offset) = record::find_proof(bytes, place, sequence) {
            return damaged(format!(
                "{name}: the record at offset {} is invalid, but the record at offset {offset} proves that it was \
                 durable",
                place.offset
            ));
        }
        self.segments.push_back(Segment { number, highest });
        self.next_sequence = sequence;
        Ok(place.offset.min(bytes.len()))
    }

    /// Removes files left by crashes and rewrites the last segment without its incomplete end.
    fn finish_recovery(&mut self, end: &End) -> Result<(), StoreError> {
        for name in list(&self.disk)? {
            let blank = segment::number(&name).is_some_and(|number| number > self.number());
            if blank || (is_ours(&name) && name.ends_with(sealed::TEMPORARY)) || self.is_older_snapshot(&name)
            {
                self.disk.remove(&name).map_err(StoreError::io("remove", &name))?;
            }
        }
        if self.segments.is_empty() {
            self.segments.push_back(Segment { number: 1, highest: BTreeMap::new() });
        }
        let header = segment::encode_header(self.number(), self.next_sequence);
        self.rewrite(if end.last.is_empty() { &header } else { &end.last })?;
        self.durable = self.next_sequence - 1;
        if self.segments.len() > 1 {
            self.repeat_hard_states()?;
        }
        // Otherwise later entries would seem to follow the log that the snapshot replaced.
        for (group, last) in &end.unlogged {
            self.append(&encode(&Body::SnapshotTaken { group: *group, last: *last }))?;
        }
        self.sync()?;
        self.free_segments()?;
        self.reserve_segment()?;
        Ok(())
    }

    /// Writes all hard states again, because a crash may have destroyed those at the start of the last segment, and
    /// older segments may be removed now. Written twice, because only a later record proves that an earlier one was
    /// durable.
    fn repeat_hard_states(&mut self) -> Result<(), StoreError> {
        let states = self.hard_states.clone();
        for _ in 0..2 {
            for (group, state) in &states {
                self.append(&record::encode_hard_state(*group, state))?;
            }
            self.sync()?;
        }
        Ok(())
    }

    /// Discards the logs of an interrupted creation of a cluster, so that they are not mixed with others. Empties the
    /// last segment and marks the earlier ones as unneeded, so that a crash in between leaves no gap.
    fn discard_groups(&mut self, end: &mut End) {
        if let Header::Started { first_sequence } = segment::decode_header(self.number(), &end.last) {
            self.next_sequence = first_sequence;
            end.last.truncate(segment::HEADER_BYTES);
        }
        for segment in &mut self.segments {
            segment.highest.clear();
        }
        self.hard_states.clear();
        end.unlogged.clear();
    }

    /// Removes the snapshots and packs of an interrupted restore. The log must not mention them any more.
    fn discard_snapshots(&mut self) -> Result<(), StoreError> {
        self.snapshots.clear();
        for name in list(&self.disk)?.iter().filter(|name| is_state(name)) {
            self.disk.remove(name).map_err(StoreError::io("remove", name))?;
            self.disk.sync_names().map_err(StoreError::io("sync the removal of", name))?;
        }
        Ok(())
    }

    fn is_older_snapshot(&self, name: &str) -> bool {
        sealed::numbered(sealed::SNAPSHOT_PREFIX, &[name.to_owned()]).iter().any(|(group, found)| {
            self.snapshots.get(group).is_some_and(|kept| found.iter().all(|at| *at < kept.0))
        })
    }

    fn rewrite(&mut self, content: &[u8]) -> Result<(), StoreError> {
        let name = segment::name(self.number());
        let (mut file, size) = self.create_segment(REWRITTEN, content.len() as u64)?;
        file.write_at(0, content).map_err(StoreError::io("write", REWRITTEN))?;
        file.sync().map_err(StoreError::io("sync", REWRITTEN))?;
        self.disk.rename(REWRITTEN, &name).map_err(StoreError::io("rename to", &name))?;
        self.disk.sync_names().map_err(StoreError::io("sync the name of", &name))?;
        self.current = Some(Current {
            file,
            size: usize::try_from(size).unwrap_or(usize::MAX),
            position: content.len(),
            pending: BytesMut::new(),
            dirty: false,
        });
        Ok(())
    }
}

fn damaged<T>(why: String) -> Result<T, StoreError> {
    Err(StoreError::Damaged(why))
}

fn list<D: Disk>(disk: &D) -> Result<Vec<String>, StoreError> {
    disk.list().map_err(StoreError::io("list", "the directory"))
}

/// Whether the file belongs to the store. The directory also contains the lock file of the runtime.
fn is_ours(name: &str) -> bool {
    let whole = name.strip_suffix(sealed::TEMPORARY).unwrap_or(name);
    [sealed::IDENTITY, sealed::FOUNDING].contains(&whole)
        || [REWRITTEN, BLANK].contains(&name)
        || segment::number(name).is_some()
        || is_state(name)
}

fn is_state(name: &str) -> bool {
    name.starts_with(sealed::SNAPSHOT_PREFIX) || name.starts_with(packs::PREFIX)
}
