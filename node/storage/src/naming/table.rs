//! An ordered table of encoded records, in immutable pages.
//!
//! A page is a list of protobuf fields, so the pages are also a snapshot of the table: taking one copies nothing. A
//! record needs little more memory than its encoding. A change copies one page.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::ops::{Bound, Range};

use bytes::Bytes;
use prost::Message;
use prost::encoding::{decode_varint, message};

/// A larger page is split, unless it has only one record.
const PAGE_BYTES: usize = 4096;
/// Memory for the entry of a page in the map, without its key.
const PAGE_OVERHEAD_BYTES: usize = 96;

/// Field 1 of a record is its key: bytes or a string that is not empty.
pub(super) trait Record: Message + Default {
    /// The field of a snapshot that lists these records.
    const TAG: u32;

    fn key(&self) -> &[u8];
}

#[derive(Debug, Default)]
pub(super) struct Table<R> {
    /// The pages, by a key that is above all earlier pages and not above the page's first record.
    pages: BTreeMap<Box<[u8]>, Bytes>,
    len: usize,
    bytes: usize,
    record: PhantomData<R>,
}

/// A record that is not decoded yet.
pub(super) struct Entry<'a, R> {
    pub(super) key: &'a [u8],
    body: &'a [u8],
    place: Range<usize>,
    record: PhantomData<R>,
}

impl<R: Record> Entry<'_, R> {
    pub(super) fn decode(&self) -> R {
        // Cannot fail: the table has encoded it.
        R::decode(self.body).unwrap_or_default()
    }
}

impl<R: Record> Table<R> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The memory that it uses.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = Bytes> {
        self.pages.values().cloned()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<R> {
        let (_, page) = self.page_of(key)?;
        entries::<R>(page).find(|entry| entry.key == key).map(|entry| entry.decode())
    }

    /// The records from a key on, in order.
    pub(super) fn from<'a>(&'a self, from: Bound<&'a [u8]>) -> impl Iterator<Item = Entry<'a, R>> {
        let (key, included) = match from {
            Bound::Included(key) => (key, true),
            Bound::Excluded(key) => (key, false),
            Bound::Unbounded => (&[][..], true),
        };
        let first = self.page_of(key).map_or(key, |(first, _)| first);
        let pages = self.pages.range::<[u8], _>((Bound::Included(first), Bound::Unbounded));
        let all = pages.flat_map(|(_, page)| entries(page));
        all.skip_while(move |entry| entry.key < key || (!included && entry.key == key))
    }

    /// Replaces the record with the same key.
    pub(super) fn insert(&mut self, record: &R) {
        let mut encoded = Vec::with_capacity(message::encoded_len(R::TAG, record));
        message::encode(R::TAG, record, &mut encoded);
        self.len += usize::from(self.splice(record.key(), &encoded).is_none());
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<R> {
        let (old, place) = self.splice(key, &[])?;
        self.len -= 1;
        entries::<R>(&old[place]).next().map(|entry| entry.decode())
    }

    fn page_of(&self, key: &[u8]) -> Option<(&[u8], &Bytes)> {
        let mut before = self.pages.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        before.next_back().map(|(first, page)| (&**first, page))
    }

    /// Puts `encoded` in the place of this key. Returns the old page and the place, if a record was there.
    fn splice(&mut self, key: &[u8], encoded: &[u8]) -> Option<(Bytes, Range<usize>)> {
        let (first, old) = self.page_of(key).map_or((&[][..], Bytes::new()), |(at, page)| (at, page.clone()));
        let first: Box<[u8]> = first.into();
        let place = match entries::<R>(&old).find(|entry| entry.key >= key) {
            Some(entry) if entry.key == key => entry.place,
            Some(entry) => entry.place.start..entry.place.start,
            None => old.len()..old.len(),
        };
        if place.is_empty() && encoded.is_empty() {
            return None;
        }
        if self.pages.remove(&first).is_some() {
            self.bytes -= old.len() + first.len() + PAGE_OVERHEAD_BYTES;
        }
        self.add_page(first, [&old[..place.start], encoded, &old[place.end..]].concat());
        (!place.is_empty()).then_some((old, place))
    }

    fn add_page(&mut self, first: Box<[u8]>, page: Vec<u8>) {
        if page.len() > PAGE_BYTES {
            let later = entries::<R>(&page).skip(1);
            if let Some(middle) = later.min_by_key(|entry| entry.place.start.abs_diff(page.len() / 2)) {
                self.add_page(first, page[..middle.place.start].to_vec());
                self.add_page(middle.key.into(), page[middle.place.start..].to_vec());
                return;
            }
        }
        if !page.is_empty() {
            self.bytes += page.len() + first.len() + PAGE_OVERHEAD_BYTES;
            self.pages.insert(first, page.into());
        }
    }
}

fn entries<R>(page: &[u8]) -> impl Iterator<Item = Entry<'_, R>> {
    let mut rest = page;
    std::iter::from_fn(move || {
        let start = page.len() - rest.len();
        let body = field(&mut rest)?;
        let key = field(&mut &*body)?;
        Some(Entry { key, body, place: start..page.len() - rest.len(), record: PhantomData })
    })
}

/// Takes the next field, whose tag is below 16 and so has one byte.
fn field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    *bytes = bytes.get(1..)?;
    let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
    bytes.split_off(..length)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::naming::message::{Object, Snapshot};

    proptest! {
        #[test]
        fn a_table_behaves_like_a_map(
            steps in prop::collection::vec(("[a-e]{1,3}", prop::option::of(prop_oneof![0..400_usize, 0..6000_usize])), 0..150),
        ) {
            let (mut table, mut map) = (Table::<Object>::default(), BTreeMap::new());
            for (name, length) in steps {
                if let Some(length) = length {
                    let object = Object { name: name.clone(), headers: vec![7; length], ..Object::default() };
                    table.insert(&object);
                    map.insert(name.clone(), object);
                } else {
                    prop_assert_eq!(table.remove(name.as_bytes()), map.remove(&name));
                }
                prop_assert_eq!(table.get(name.as_bytes()), map.get(&name).cloned());
                for from in [Bound::Included(name.as_str()), Bound::Excluded(name.as_str())] {
                    let found = table.from(from.map(str::as_bytes)).map(|entry| entry.key);
                    let wanted = map.range::<str, _>((from, Bound::Unbounded)).map(|(name, _)| name.as_bytes());
                    prop_assert!(found.eq(wanted));
                }
            }
            let snapshot = table.pages().collect::<Vec<_>>().concat();
            prop_assert!(table.len() == map.len() && table.bytes() >= snapshot.len());
            prop_assert_eq!(Snapshot::decode(&*snapshot).unwrap().objects, map.into_values().collect::<Vec<_>>());
        }
    }
}
