//! A network namespace for each server. Servers of MinIO on one address take each other's drives for their own.

use std::net::Ipv4Addr;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The namespace of the bridge, where no firewall of this machine applies. Also the name of this machine's link to it.
const SWITCH: &str = "quartet-bench";

/// Removed when dropped.
pub(super) struct Network {
    servers: u8,
}

impl Network {
    pub(super) fn create(servers: u8) -> Result<Self> {
        let network = Self { servers };
        // An interrupted run leaves it behind.
        network.remove();
        ip(&format!("netns add {SWITCH}"))?;
        ip(&format!("-n {SWITCH} link add name switch up type bridge"))?;
        // The last one is for the clients.
        for id in 0..=servers {
            let mut within = String::new();
            if id < servers {
                ip(&format!("netns add {}", Self::namespace(id.into())))?;
                within = format!("-n {}", Self::namespace(id.into()));
                ip(&format!("{within} link set lo up"))?;
            }
            // Packets as large as those of the other stores on loopback.
            ip(&format!(
                "{within} link add {SWITCH} mtu 65535 type veth peer name port{id} mtu 65535 netns {SWITCH}"
            ))?;
            ip(&format!("-n {SWITCH} link set port{id} master switch up"))?;
            ip(&format!("{within} address add {}/28 dev {SWITCH}", Self::address(id)))?;
            ip(&format!("{within} link set {SWITCH} up"))?;
        }
        Ok(network)
    }

    pub(super) fn namespace(server: usize) -> String {
        format!("{SWITCH}-{server}")
    }

    /// In the range that is reserved for benchmarks.
    pub(super) fn address(server: u8) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, 77, server + 1)
    }

    fn remove(&self) {
        ip(&format!("link delete {SWITCH}")).ok();
        for name in (0..self.servers.into()).map(Self::namespace).chain([SWITCH.to_owned()]) {
            ip(&format!("netns delete {name}")).ok();
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.remove();
    }
}

fn ip(words: &str) -> Result<()> {
    let done = Command::new("ip").args(words.split_whitespace()).output().context("run ip, of iproute2")?;
    ensure!(done.status.success(), "ip {words} (needs root): {}", String::from_utf8_lossy(&done.stderr));
    Ok(())
}
