//! The ports on which the members of `dev` reach each other.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, bail, ensure};

/// Below the kernel's ephemeral ports, which any socket could get while a member is not listening.
const PORTS: Range<u16> = 16_384..32_768;

/// Chooses free ports, and keeps them for later starts, because the members' configuration contains them.
pub(super) fn peers(data: &Path, members: u16) -> anyhow::Result<BTreeMap<u16, String>> {
    let file = data.join("peers");
    if let Ok(known) = std::fs::read_to_string(&file) {
        let peers: BTreeMap<u16, String> = (0..).zip(known.lines().map(str::to_owned)).collect();
        if peers.len() != usize::from(members) {
            bail!("{} contains a cluster of {} members, not {members}", data.display(), peers.len());
        }
        return Ok(peers);
    }
    let addresses = free_addresses(members.into())?;
    std::fs::write(&file, addresses.join("\n"))
        .with_context(|| format!("cannot write {}", file.display()))?;
    Ok((0..).zip(addresses).collect())
}

/// Random, so that two programs that start together are unlikely to choose the same.
fn free_addresses(count: usize) -> anyhow::Result<Vec<String>> {
    let mut ports: Vec<u16> = PORTS.collect();
    fastrand::shuffle(&mut ports);
    let addresses = ports.into_iter().map(|port| format!("{}:{port}", Ipv4Addr::LOCALHOST));
    let free: Vec<_> = addresses.filter(|address| TcpListener::bind(address).is_ok()).take(count).collect();
    ensure!(free.len() == count, "cannot listen on {count} of the ports {PORTS:?}");
    Ok(free)
}

pub(super) fn address(peers: &BTreeMap<u16, String>, number: u16) -> anyhow::Result<SocketAddr> {
    Ok(peers.get(&number).context("a port is missing")?.parse()?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn members_keep_distinct_ports_that_the_kernel_gives_to_nobody() {
        let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap();
        let first_ephemeral: u16 = range.split_whitespace().next().unwrap().parse().unwrap();
        let data = tempfile::tempdir().unwrap();
        let chosen = peers(data.path(), 9).unwrap();
        let ports: BTreeSet<u16> = (0..9).map(|member| address(&chosen, member).unwrap().port()).collect();
        assert_eq!(ports.len(), 9);
        assert!(ports.iter().all(|port| *port < first_ephemeral), "{ports:?}");
        assert_eq!(peers(data.path(), 9).unwrap(), chosen);
    }
}
