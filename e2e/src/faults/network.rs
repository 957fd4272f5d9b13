//! Network partitions. Pods are routed, not bridged, so all packets of a pod pass the FORWARD chain of its host, even
//! between two pods on one host. Packets of the host itself are dropped only at its interface, so the kubelet can still
//! probe an isolated pod and does not restart it.

use std::fmt;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use super::{Fault, target::Target};
use crate::cluster::hosts::shell;

/// Inserts the chain before all others, so that it also applies to existing connections. The arguments are rules.
const ADD_RULES: &str = "iptables -w -N QUARTET 2>/dev/null || true
for c in FORWARD 'INPUT -i eth0' 'OUTPUT -o eth0'; do
    iptables -w -D $c -j QUARTET 2>/dev/null || true
    iptables -w -I $c -j QUARTET
done
for rule in \"$@\"; do iptables -w -A QUARTET $rule; done";
const DELETE_RULES: &str = "for rule in \"$@\"; do iptables -w -D QUARTET $rule 2>/dev/null || true; done";
/// Prints how many packets matched rules for the ports `$1`.
const COUNT_MATCHES: &str =
    "iptables -w -vnxL QUARTET | awk \"/ dpts?:$1 /\"' { count += $1 } END { print count + 0 }'";
/// Deletes all rules of a host.
pub(super) const HEAL: &str = "iptables -w -F QUARTET 2>/dev/null || true";

/// Drops all packets of a pod, except those between it and its kubelet.
pub async fn isolate(pod: &Target) -> Result<Fault> {
    let rules = [format!("-s {}", pod.address), format!("-d {}", pod.address)];
    cut(&pod.host, &rules, format!("pod {} isolated", pod.title())).await
}

pub async fn disconnect(one: &Target, other: &Target) -> Result<Fault> {
    let rules = [
        format!("-s {} -d {}", one.address, other.address),
        format!("-s {} -d {}", other.address, one.address),
    ];
    cut(&one.host, &rules, format!("pods {} and {} disconnected", one.title(), other.title())).await
}

/// Isolates two pods that can still reach each other.
pub async fn isolate_pair(one: &Target, other: &Target) -> Result<[Fault; 2]> {
    let isolate_except = async |pod: &Target, peer: &Target| {
        let (own, peer) = (&pod.address, &peer.address);
        let rules = [format!("-s {own} ! -d {peer}"), format!("! -s {peer} -d {own}")];
        cut(&pod.host, &rules, format!("pod {} isolated with another", pod.title())).await
    };
    Ok([isolate_except(one, other).await?, isolate_except(other, one).await?])
}

/// Isolates a host from the other hosts and this machine. Its own pods can still reach each other.
pub async fn isolate_host(host: &str) -> Result<Fault> {
    cut(host, &["-i eth0".to_owned(), "-o eth0".to_owned()], format!("host {host} isolated")).await
}

/// Limits what each pod can send to each other pod. Small packets pass, so that only copies suffer.
pub async fn slow_between_pods(client: &Client, kib_per_second: u32) -> Result<Vec<Fault>> {
    let mut ranges = Vec::new();
    for host in Api::<Node>::all(client.clone()).list(&ListParams::default()).await? {
        let range = host.spec.as_ref().and_then(|spec| spec.pod_cidr.clone());
        ranges.push((host.name_any(), range.context("a host has no addresses for pods")?));
    }

    let sources: Vec<&str> = ranges.iter().map(|(_, range)| range.as_str()).collect();
    let limit = format!(
        "-m length --length 1000:65535 -m hashlimit --hashlimit-name quartet --hashlimit-mode srcip,dstip \
         --hashlimit-above {kib_per_second}kb/s"
    );
    let mut faults = Vec::new();
    for (host, range) in &ranges {
        let packets = format!("-s {} -d {range} -p tcp {limit}", sources.join(","));
        faults.push(cut(host, &[packets], format!("pods of host {host} slowed")).await?);
    }
    Ok(faults)
}

/// TCP connections from one pod to ports of another. Faults do not affect other traffic between them.
#[derive(Clone, Copy, Debug)]
pub struct Stream<'a> {
    pub from: &'a Target,
    pub to: &'a Target,
    /// `PORT` or `FIRST:LAST`.
    pub ports: &'a str,
}

impl Stream<'_> {
    /// Rejects new connections.
    pub async fn refuse(&self) -> Result<Fault> {
        self.disturb("-j REJECT", "refused").await
    }

    /// Resets each connection after it has transferred this number of bytes.
    pub async fn break_after(&self, bytes: u64) -> Result<Fault> {
        // The receiver gets the reset when it acknowledges data.
        let Self { from, to, ports } = self;
        let back = format!(
            "-s {} -d {} -p tcp --sport {ports} --tcp-flags RST NONE {} -j REJECT --reject-with tcp-reset",
            to.address,
            from.address,
            carried(bytes)
        );
        rule(&to.host, &[back], format!("{self} broken after {bytes} bytes")).await
    }

    /// Drops all packets of a connection after it has transferred this number of bytes.
    pub async fn hold_after(&self, bytes: u64) -> Result<Fault> {
        self.disturb(&format!("{} -j DROP", carried(bytes)), &format!("held after {bytes} bytes")).await
    }

    /// Whether any packet was rejected or dropped.
    pub async fn has_matched(&self) -> Result<bool> {
        let matches = shell(&self.to.host, COUNT_MATCHES, &[self.ports]).await?;
        Ok(matches.trim().parse::<u64>()? > 0)
    }

    async fn disturb(&self, how: &str, what: &str) -> Result<Fault> {
        let Self { from, to, ports } = self;
        let packets = format!("-s {} -d {} -p tcp --dport {ports} {how}", from.address, to.address);
        rule(&to.host, &[packets], format!("{self} {what}")).await
    }
}

impl fmt::Display for Stream<'_> {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "connections from pod {} to port {} of {}", self.from.title(), self.ports, self.to.title())
    }
}

/// Matches connections that have transferred this number of bytes, counted in both directions.
fn carried(bytes: u64) -> String {
    format!("-m connbytes --connbytes {bytes}: --connbytes-dir both --connbytes-mode bytes")
}

async fn cut(host: &str, packets: &[String], what: String) -> Result<Fault> {
    let rules: Vec<String> = packets.iter().map(|packets| format!("{packets} -j DROP")).collect();
    rule(host, &rules, what).await
}

async fn rule(host: &str, rules: &[String], what: String) -> Result<Fault> {
    let rules: Vec<&str> = rules.iter().map(String::as_str).collect();
    let mut fault = Fault::new(what);
    // Recorded first, so that partially added rules are removed too.
    fault.undo_in_host(host, DELETE_RULES, &rules);
    shell(host, ADD_RULES, &rules).await?;
    Ok(fault)
}
