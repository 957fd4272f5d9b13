//! Parsers for values of options.

use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) use quartet_input::amount::{duration, size};

/// Addresses of members, by ordinal.
pub(crate) fn peers(text: &str) -> Result<BTreeMap<u16, String>, String> {
    let mut peers = BTreeMap::new();
    for entry in text.split(',') {
        let (id, address) = entry.split_once('=').ok_or_else(|| format!("{entry:?} is not ID=HOST:PORT"))?;
        let id: u16 = id.trim().parse().map_err(|_| format!("{id:?} is not an ordinal"))?;
        let address = address.trim();
        if port(address).is_none() {
            return Err(format!("{address:?} is not HOST:PORT"));
        }
        if peers.insert(id, address.to_owned()).is_some() {
            return Err(format!("member {id} is listed twice"));
        }
    }
    Ok(peers)
}

/// The port of `HOST:PORT`.
pub(crate) fn port(address: &str) -> Option<u16> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse().ok().filter(|port| *port != 0 && !host.is_empty())
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Parses durations within these limits.
pub(crate) fn between(
    least: &'static str,
    most: &'static str,
) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| {
        let time = duration(text)?;
        if time < duration(least)? || time > duration(most)? {
            return Err(format!("{text:?} must be between {least} and {most}"));
        }
        Ok(time)
    }
}

pub(crate) fn members(text: &str) -> Result<u16, String> {
    match text.trim().parse() {
        Ok(members @ (1 | 3 | 5 | 7)) => Ok(members),
        _ => Err("a cluster has 1, 3, 5 or 7 members".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_are_ordinals_and_addresses() {
        let read = peers("0=a:1,1=b.c:2, 2=[::1]:3").unwrap();
        assert_eq!(read, BTreeMap::from([(0, "a:1".into()), (1, "b.c:2".into()), (2, "[::1]:3".into())]));
        for wrong in ["", "a:1", "0=a", "0=a:0", "0=:1", "x=a:1", "0=a:1,0=b:1"] {
            assert!(peers(wrong).is_err(), "{wrong}");
        }
    }
}
