//! The messages of a queue by ID, without their bodies.
//!
//! They are in pages. All but a few pages are encoded as in a snapshot, so that a long queue needs little memory, and
//! its snapshot little time.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::queue::Stored;
use super::snapshot::{decode_page, encode_page};

/// The IDs of one page. Few in tests, whose queues are short.
const PAGE_IDS: u64 = if cfg!(test) { 2 } else { 256 };
/// Enough for the newest messages, the next ones to deliver, and those in flight.
const OPEN_PAGES_MAX: usize = 4;

/// Messages, in order of their IDs.
type Open = VecDeque<(u64, Stored)>;

#[derive(Debug, Default)]
pub(crate) struct Messages {
    /// None is empty.
    pages: BTreeMap<u64, Page>,
    /// The open pages, in the order in which they were opened.
    open: VecDeque<u64>,
    len: usize,
}

#[derive(Debug)]
enum Page {
    Open(Open),
    Encoded(Bytes),
}

impl Messages {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, id: u64) -> Option<Stored> {
        match self.pages.get(&(id / PAGE_IDS))? {
            Page::Open(open) => Some(open[position(open, id).ok()?].1.clone()),
            encoded @ Page::Encoded(_) => encoded.iter().find(|(found, _)| *found == id).map(|(_, it)| it),
        }
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Stored> {
        let open = self.open(id / PAGE_IDS)?;
        let at = position(open, id).ok()?;
        Some(&mut open[at].1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, Stored)> {
        self.pages.values().flat_map(Page::iter)
    }

    pub(crate) fn insert(&mut self, id: u64, message: Stored) {
        self.pages.entry(id / PAGE_IDS).or_insert(Page::Encoded(Bytes::new()));
        if let Some(open) = self.open(id / PAGE_IDS)
            && let Err(at) = position(open, id)
        {
            open.insert(at, (id, message));
            self.len += 1;
        }
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<Stored> {
        let number = id / PAGE_IDS;
        let open = self.open(number)?;
        let (_, message) = open.remove(position(open, id).ok()?)?;
        if open.is_empty() {
            self.pages.remove(&number);
            self.open.retain(|open| *open != number);
        }
        self.len -= 1;
        Some(message)
    }

    pub(crate) fn encoded_pages(&self) -> Vec<Bytes> {
        self.pages.values().map(Page::encoded).collect()
    }

    fn open(&mut self, number: u64) -> Option<&mut Open> {
        if let page @ Page::Encoded(_) = self.pages.get_mut(&number)? {
            *page = Page::Open(page.iter().collect());
            if self.open.len() == OPEN_PAGES_MAX
                && let Some(oldest) = self.open.pop_front().and_then(|oldest| self.pages.get_mut(&oldest))
            {
                *oldest = Page::Encoded(oldest.encoded());
            }
            self.open.push_back(number);
        }
        match self.pages.get_mut(&number)? {
            Page::Open(open) => Some(open),
            Page::Encoded(_) => None,
        }
    }
}

impl Page {
    fn iter(&self) -> impl Iterator<Item = (u64, Stored)> {
        let (open, encoded) = match self {
            Self::Open(open) => (Some(open), &[][..]),
            Self::Encoded(encoded) => (None, &encoded[..]),
        };
        open.into_iter().flatten().cloned().chain(decode_page(encoded))
    }

    fn encoded(&self) -> Bytes {
        match self {
            Self::Open(open) => encode_page(open.iter()),
            Self::Encoded(encoded) => encoded.clone(),
        }
    }
}

fn position(open: &Open, id: u64) -> Result<usize, usize> {
    open.binary_search_by_key(&id, |(id, _)| *id)
}
