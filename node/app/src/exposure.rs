//! Who can reach a member of a SyncCluster or StorageCluster, and what a refused client is told.

use std::net::SocketAddr;

use anyhow::ensure;
use clap::Args;
use quartet_member::Settings;
use quartet_security::{Peer, Port, logins};

#[derive(Debug, Args)]
pub(crate) struct Exposure {
    /// Allows addresses beyond loopback without --tokens and --tls; anybody who reaches them can read and change all data
    #[arg(long, env = "QUARTET_INSECURE")]
    insecure: bool,
}

/// A port that a role opens besides those of every member: its flag, its address if it is on, and whom it serves.
pub(crate) type Listener = (&'static str, Option<SocketAddr>, Port);

impl Exposure {
    /// Refuses the ports that strangers on other machines could use. `namespace` is that of the member's pod. There,
    /// the resource's spec decides about tokens and TLS, so nothing is refused.
    pub(crate) fn check(
        &self,
        member: &Settings,
        of_role: &[Listener],
        namespace: Option<&str>,
    ) -> anyhow::Result<()> {
        if self.insecure || namespace.is_some() {
            return Ok(());
        }

        let common = [
            ("--http", Some(member.http), Port::Clients),
            ("--listen", Some(member.listen), Port::Members),
            ("--admin", member.admin.as_ref().map(|admin| admin.listen), Port::Members),
        ];
        let mut faults = Vec::new();
        for &(flag, address, port) in common.iter().chain(of_role) {
            let Some(address) = address.filter(|address| !address.ip().to_canonical().is_loopback()) else {
                continue;
            };
            let needs = match port {
                Port::Clients if !member.security.now().needs_token() => "--tokens with a list of tokens",
                Port::Members if member.security.admits(Peer::Plain, port) => {
                    "--tls in the mode enabled or required"
                }
                Port::Clients | Port::Members => continue,
            };
            faults.push(format!("{flag} {address} needs {needs}"));
        }

        ensure!(
            faults.is_empty(),
            "other machines could use this member without credentials: {}. To accept that, add --insecure",
            faults.join("; ")
        );
        Ok(())
    }
}

/// Lets the refusals of a member in a pod name the Secret with the token.
pub(crate) fn name_token_secret(cluster: &str, namespace: Option<&str>) {
    let Some(namespace) = namespace else { return };
    logins::set_token_place(format!(
        "the default token is under the key token in the Secret {cluster}-token-app of the namespace {namespace}, \
         and each one of spec.auth.tokens is in {cluster}-token-NAME or in its secretRef"
    ));
}
