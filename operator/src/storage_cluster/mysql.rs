//! The copy of the metadata in MySQL: its URL, the way to it, and its condition.

use k8s_openapi::api::networking::v1::NetworkPolicyEgressRule;
use kube::ResourceExt;
use quartet_client::{security::CA, storage::admin::StorageReport};
use quartet_crds::{
    conditions::{Observation, Reason, Status, Type},
    storage_cluster::StorageCluster,
};
use quartet_input::text::{in_url, line};

use super::Observed;
use crate::{
    children::network::{allow_to, tcp},
    names,
    security::Files,
    spec::secrets::value,
};

const PORT: u16 = 3306;
/// Policies apply to the port behind a Service. The Service `NAME-writer` of a GaleraCluster leads to this one.
const WRITER_PORT: u16 = 3307;
/// The lag is below half of this while all is well.
const CURRENT_MS: u64 = 10_000;
/// The message names the largest of these that the lag has reached, so that the status does not change every second.
const LAGS: [(u64, &str); 7] = [
    (86_400_000, "1 day"),
    (3_600_000, "1 h"),
    (900_000, "15 min"),
    (300_000, "5 min"),
    (60_000, "1 min"),
    (30_000, "30 s"),
    (CURRENT_MS, "10 s"),
];

/// `spec.metadata.mysql`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub(super) secret: String,
    /// The Secret that may have `ca.crt`.
    pub(super) ca_secret: String,
    key: String,
    /// None if the Secret has the whole URL. Otherwise it has the password of the user `key`.
    galera: Option<GaleraDatabase>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct GaleraDatabase {
    cluster: String,
    /// `HOST:PORT/DATABASE`
    location: String,
}

impl Target {
    pub(super) fn of(obj: &StorageCluster) -> Option<Self> {
        let mysql = obj.spec.metadata.mysql.as_ref()?;
        if let Some(url) = &mysql.url_secret_ref {
            return Some(Self {
                secret: url.name.clone(),
                ca_secret: url.name.clone(),
                key: url.key.clone(),
                galera: None,
            });
        }
        let (cluster, database) = (mysql.galera_cluster_ref.as_ref()?.name.clone(), mysql.database.as_ref()?);
        let location =
            format!("{}.{}.svc:{PORT}/{}", names::writer(&cluster), obj.namespace()?, in_url(database));
        Some(Self {
            secret: names::passwords(&cluster),
            ca_secret: names::ca(&cluster),
            key: names::storage_user(&obj.name_any()),
            galera: Some(GaleraDatabase { cluster, location }),
        })
    }

    /// The URL, or why there is none.
    pub(super) fn url(&self, seen: &Observed) -> Result<String, (Reason, String)> {
        let found = value(&seen.mysql_secrets, &self.secret, &self.key);
        let found = found.map(|found| line(&String::from_utf8_lossy(&found.0)).to_owned());
        match (found, &self.galera) {
            (Ok(url), None) => Ok(url.trim().to_owned()),
            (Ok(_), Some(GaleraDatabase { cluster, .. }))
                if seen.galera_needs_ca && self.ca(seen).is_none() =>
            {
                let message = format!(
                    "spec.metadata.mysql.galeraClusterRef: waiting for the Secret \"{}\" with the CA of \
                     GaleraCluster \"{cluster}\". If this lasts, check that the cluster exists and is not paused.",
                    self.ca_secret
                );
                Err((Reason::SecretNotFound, message))
            }
            (Ok(password), Some(galera)) => {
                Ok(format!("mysql://{}:{}@{}", self.key, in_url(&password), galera.location))
            }
            (Err((reason, why)), None) => Err((reason, format!("spec.metadata.mysql.urlSecretRef: {why}."))),
            (Err((reason, _)), Some(GaleraDatabase { cluster, .. })) => {
                let message = format!(
                    "spec.metadata.mysql.galeraClusterRef: waiting for the user {} of GaleraCluster \"{cluster}\". \
                     If this lasts, check that it exists in this namespace and is not paused.",
                    self.key
                );
                Err((reason, message))
            }
        }
    }

    /// None if the copy needs no TLS.
    pub(super) fn ca(&self, seen: &Observed) -> Option<String> {
        let secret = seen.mysql_secrets.get(&self.ca_secret)?;
        let is_meant =
            self.galera.as_ref().is_none_or(|it| secret.labels().get(names::INSTANCE) == Some(&it.cluster));
        Files::of(secret).get(CA).filter(|_| is_meant).map(str::to_owned)
    }

    /// The server can be anywhere, and a Service in front of it can have another port.
    pub(super) fn egress(&self, seen: &Observed) -> NetworkPolicyEgressRule {
        let own =
            self.url(seen).ok().and_then(|url| port(&url)).filter(|port| ![PORT, WRITER_PORT].contains(port));
        allow_to(None, [PORT, WRITER_PORT].into_iter().chain(own).map(tcp).collect())
    }

    pub(super) fn condition(&self, seen: &Observed, report: Option<&StorageReport>) -> Observation {
        let is = |status: Status, reason, message: String| {
            Observation::new(Type::MetadataCopied, status, reason, message)
        };
        if let Err((reason, message)) = self.url(seen) {
            return is(Status::False, reason, message);
        }
        let Some(copy) = report.and_then(|report| report.mysql.as_ref()) else {
            return is(
                Status::Unknown,
                Reason::MysqlBehind,
                "No leader has reported on the copy in MySQL.".to_owned(),
            );
        };
        let lag = LAGS.iter().find(|(ms, _)| copy.lag_ms >= *ms);
        let state = match lag {
            Some((_, lag)) => format!("The lag of the copy in MySQL is more than {lag}."),
            None if !copy.synced => "The copy in MySQL is not current yet.".to_owned(),
            None => {
                return is(
                    Status::True,
                    Reason::MysqlCurrent,
                    "The lag of the copy in MySQL is less than 10 s.".to_owned(),
                );
            }
        };
        let error = copy.error.as_ref().map_or_default(|error| format!(" Last error: {error}"));
        is(Status::False, Reason::MysqlBehind, format!("{state}{error}"))
    }
}

fn port(url: &str) -> Option<u16> {
    let authority = url.split_once("://")?.1.split(['/', '?']).next()?;
    authority.rsplit_once(':')?.1.parse().ok().filter(|port| *port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_number_after_the_host_is_a_port() {
        for (url, wanted) in [
            ("mysql://u:p@db:25060/files", Some(25060)),
            ("mysql://u:p@[fd00::1]:4000?a=b:1", Some(4000)),
            ("mysql://u:1234@db/files", None),
            ("mysql://u@[fd00::1]/files", None),
            ("mysql://db:0/files", None),
            ("db:4000", None),
        ] {
            assert_eq!(port(url), wanted, "{url}");
        }
    }
}
