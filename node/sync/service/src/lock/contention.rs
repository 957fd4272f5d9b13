//! Answers the queries of [`super::deadlock`] with the minimum that is needed to find every cycle.

use std::collections::BTreeSet;

use super::ledger::Name;
use super::message::{Contended, ContendedResource, HeldBy, Mode, WaitingPlace};
use super::resource::{Place, Resource};
use super::table::Table;

/// Limit for the names in an answer, which must fit into a message between members. Deadlocks beyond it end when their
/// waits time out.
const BYTES_MAX: usize = 4 << 20;
/// Size of an entry without its name.
const ENTRY_BYTES: usize = 64;

impl Table {
    pub(super) fn contended(&self, owners: &[String]) -> Contended {
        let mut bytes_left = BytesLeft(BYTES_MAX);
        let mut resources = Vec::new();
        if owners.is_empty() {
            let waited_for = self.resources.values().filter(|resource| !resource.queue.is_empty());
            resources.extend(
                waited_for.map_while(|resource| resource.contended(&BTreeSet::new(), &mut bytes_left)),
            );
        } else {
            let owners: BTreeSet<&str> = owners.iter().map(String::as_str).collect();
            let names: BTreeSet<Name> =
                owners.iter().flat_map(|owner| self.ledger.resources_of(owner)).collect();
            let waited_for = names
                .iter()
                .filter_map(|name| self.resources.get(name))
                .filter(|resource| resource.queue.iter().any(|place| owners.contains(&*place.owner)));
            resources.extend(waited_for.map_while(|resource| resource.contended(&owners, &mut bytes_left)));
        }
        Contended { resources }
    }
}

struct BytesLeft(usize);

impl BytesLeft {
    /// False if the name does not fit.
    fn take(&mut self, name: &str) -> bool {
        let needs = name.len() + ENTRY_BYTES;
        let fits = needs <= self.0;
        self.0 = self.0.saturating_sub(needs);
        fits
    }
}

impl Resource {
    /// None if it does not fit.
    fn contended(&self, owners: &BTreeSet<&str>, bytes_left: &mut BytesLeft) -> Option<ContendedResource> {
        let holder = |(owner, holder): (&Name, &super::resource::Holder)| {
            bytes_left.take(owner).then(|| HeldBy { owner: owner.to_string(), token: holder.token })
        };
        let holders = self.holders.iter().map(holder).collect::<Option<_>>()?;
        // Readers wait for all writers ahead of them. The first two are enough: whatever blocks the first writer blocks
        // all of them, except its own shared grant, which blocks the second.
        let mut writers = 0;
        let mut is_relevant = |place: &&Place| {
            let is_writer = place.mode() == Mode::Exclusive && !owners.is_empty();
            writers += usize::from(is_writer);
            owners.contains(&*place.owner) || (is_writer && writers <= 2)
        };
        let mut places = Vec::new();
        for place in self.queue.iter().filter(|place| is_relevant(place)) {
            places.push(bytes_left.take(&place.owner).then(|| waiting_place(place))?);
        }
        bytes_left.take(&self.name).then(|| ContendedResource {
            name: self.name.to_string(),
            mode: self.mode.into(),
            holders,
            places,
        })
    }
}

fn waiting_place(place: &Place) -> WaitingPlace {
    let mode = place.mode();
    let strongest = place.waits.iter().find(|wait| wait.mode == mode);
    WaitingPlace {
        owner: place.owner.to_string(),
        mode: mode.into(),
        ticket: strongest.map_or(0, |wait| wait.ticket.0),
        requests: place.waits.iter().map(|wait| wait.request.clone()).collect(),
    }
}
