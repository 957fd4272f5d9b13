//! Passes `spec.import` and its Secret to the routers, which do the work, and reads their progress.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::{
    ByteString,
    api::{core::v1::Secret, networking::v1::NetworkPolicy},
};
use quartet_client::import::{Difference, FILE, Phase, Progress, Request, SOURCE_WAL_BYTES, Source};
use quartet_crds::{
    common::{Import, ImportStatus, UriRef},
    conditions::{Observation, Reason},
    quantity::Bytes,
    sharded_database::{ShardedDatabase, ShardedDatabaseSpec},
};

use super::{Observed, POSTGRES_PORT, Plan, Valid, volumes};
use crate::{
    children::{
        network::{allow_to, tcp},
        secrets::{text, value},
    },
    failure::Failure,
    import::{condition_with_differences, status_with_differences},
    kube::Context,
    members::{Members, observe},
    names,
    reconcile::Fault,
    spec::faults::fault,
};

/// The passwords' Secret has at most 1 MiB. The largest bundles of cloud providers have 200 KiB.
const SOURCE_BYTES_MAX: usize = 512 << 10;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedImport {
    /// The resource's UID.
    pub id: String,
    pub recorded: Option<ImportStatus>,
    /// The Secret with the source's URI.
    pub secret: Option<Secret>,
    pub progress: Option<Progress>,
    pub differences: Option<Vec<Difference>>,
}

pub(super) async fn observe(
    ctx: &Context,
    obj: &ShardedDatabase,
    routers: &Members,
) -> Result<ObservedImport, Failure> {
    let recorded = obj.status.as_ref().and_then(|status| status.import.clone());
    let id = obj.metadata.uid.clone().unwrap_or_default().replace('-', "");
    let mut seen = ObservedImport { id, recorded, ..ObservedImport::default() };
    if seen.is_done() || (obj.spec.import.is_none() && seen.recorded.is_none()) {
        return Ok(seen);
    }
    let names: BTreeSet<_> = obj.spec.import.iter().map(|it| it.uri_secret_ref.name.clone()).collect();
    let namespace = obj.metadata.namespace.as_deref().unwrap_or_default();
    seen.secret = observe::secrets(ctx, namespace, names, None).await?.into_values().next();
    let reports = observe::ask_all(ctx, routers, |router| async move { router.import().await }).await;
    let rank = |report: &Progress| (report.phase, report.differences.is_some());
    if let Some(mut report) = reports.into_values().flatten().max_by_key(rank) {
        seen.differences = report.differences.take();
        seen.progress = Some(report);
    }
    Ok(seen)
}

impl ObservedImport {
    fn is_done(&self) -> bool {
        self.recorded.as_ref().is_some_and(|it| it.completed_at.is_some())
    }

    /// Another primary would start the copy again.
    pub(super) fn allows_restarts(&self) -> bool {
        self.progress.as_ref().is_none_or(|it| !(Phase::Preparing..Phase::Finishing).contains(&it.phase))
    }

    pub(super) fn fault(&self, spec: &ShardedDatabaseSpec) -> Option<Fault> {
        self.request(spec, spec.import.as_ref().filter(|_| !self.is_done())?).err()
    }

    fn request(&self, spec: &ShardedDatabaseSpec, import: &Import) -> Result<Request, Fault> {
        if spec.common.restore.is_some() {
            return Err(fault("spec.import", Reason::SpecInvalid, "cannot be combined with spec.restore"));
        }
        let source = self
            .source(&import.uri_secret_ref)
            .map_err(|(reason, why)| fault("spec.import.uriSecretRef", reason, why))?;
        let names: Vec<_> = spec.databases.iter().map(|it| it.name.as_str()).collect();
        let database =
            source.target(&names).map_err(|why| fault("spec.databases", Reason::SpecInvalid, why))?;
        let has_owner =
            super::users::owners(spec).flat_map(super::users::databases).any(|owned| owned == database);
        let has_init_sql = spec.databases.iter().any(|it| it.name == database && it.init_sql.is_some());
        Request::check_target(u16::try_from(spec.shards).unwrap_or(0), has_owner, has_init_sql)
            .map_err(|(field, why)| fault(field, Reason::SpecInvalid, why))?;
        let bytes = |size: &Bytes| u64::try_from(size.bytes()?).ok();
        let volume_bytes = bytes(&spec.storage.size);
        // A larger copy takes longer, and the source keeps its WAL meanwhile.
        let default_wal_bytes = SOURCE_WAL_BYTES.max(volume_bytes.unwrap_or(0) / 8);

        Ok(Request {
            id: self.id.clone(),
            source,
            database: database.to_owned(),
            finish: import.finish,
            max_source_wal_bytes: import.max_source_wal.as_ref().and_then(bytes).unwrap_or(default_wal_bytes),
            volume_bytes,
        })
    }

    fn source(&self, UriRef { name, key }: &UriRef) -> Result<Source, (Reason, String)> {
        let missing = |why: &str| (Reason::SecretNotFound, format!("Secret \"{name}\" {why}"));
        let secret = self.secret.as_ref().filter(|it| it.metadata.name.as_ref() == Some(name));
        let secret = secret.ok_or_else(|| missing("not found in this namespace"))?;
        let [uri, ca] = [key.as_str(), "ca.crt"]
            .map(|key| value(secret, key).map(|it| String::from_utf8_lossy(&it.0).into_owned()));
        let uri = uri.ok_or_else(|| missing(&format!("has no key \"{key}\"")))?;
        if uri.len() + ca.as_ref().map_or(0, String::len) > SOURCE_BYTES_MAX {
            return Err((Reason::SecretInvalid, format!("Secret \"{name}\" must have at most 512 KiB")));
        }
        Source::postgres(&uri, ca.as_deref())
            .map_err(|why| (Reason::SecretInvalid, format!("\"{key}\" in Secret \"{name}\" {why}")))
    }

    /// None if there never was an import.
    pub(super) fn status(&self, spec: &ShardedDatabaseSpec, now: Timestamp) -> Option<ImportStatus> {
        (spec.import.is_some() || self.recorded.is_some()).then(|| {
            status_with_differences(
                self.recorded.as_ref(),
                self.progress.as_ref(),
                self.differences.as_deref(),
                now,
            )
        })
    }

    pub(super) fn condition(&self, spec: &ShardedDatabaseSpec, now: Timestamp) -> Option<Observation> {
        let status = self.status(spec, now)?;
        let condition = condition_with_differences(&status, self.progress.as_ref(), spec.import.as_ref());
        // An import into volumes that were not empty has never begun.
        let is_withdrawn = spec.import.is_none()
            && self.progress.is_none()
            && ["Blocked", "Checking"].contains(&status.phase.as_str());
        Some(if is_withdrawn {
            Observation::new(condition.r#type, false, Reason::Settled, "No data is being imported.")
        } else {
            condition
        })
    }

    /// Keeps the resource from being Ready, and a move from starting.
    pub(super) fn waiting(&self, spec: &ShardedDatabaseSpec, now: Timestamp) -> Option<Plan> {
        let Observation { reason, message, .. } = self.condition(spec, now)?;
        matches!(reason, Reason::Importing | Reason::ImportBlocked).then(|| Plan::wait(reason, message))
    }
}

/// A missing request would cancel the import, so the last one stays while the source's Secret is unusable.
fn request(valid: &Valid, seen: &Observed) -> Option<Request> {
    let import = valid.spec.import.as_ref().filter(|_| !seen.moves.import.is_done())?;
    let last = last_request(valid, seen);
    let Ok(mut request) = seen.moves.import.request(&valid.spec, import) else { return last };

    // Each change of the request interrupts the import. So it learns of growth only when a check has blocked it.
    let is_blocked =
        seen.moves.import.progress.as_ref().is_some_and(|progress| progress.phase == Phase::Blocked);
    let grown_bytes = volumes::grown_bytes(valid, seen);
    request.volume_bytes = match last {
        Some(last) if !is_blocked => last.volume_bytes.min(grown_bytes).max(request.volume_bytes),
        _ => grown_bytes.max(request.volume_bytes),
    };
    Some(request)
}

fn last_request(valid: &Valid, seen: &Observed) -> Option<Request> {
    let last = value(seen.own_secrets.get(&names::passwords(&valid.parent.name))?, FILE)?;
    Some(Request { id: seen.moves.import.id.clone(), ..serde_json::from_slice(&last.0).ok()? })
}

/// The entry for the Secret of passwords.
pub(super) fn file(valid: &Valid, seen: &Observed) -> Option<(String, ByteString)> {
    Some((FILE.to_owned(), text(&serde_json::json!(request(valid, seen)?).to_string())))
}

/// Lets instances reach the source's port until the import is done. Behind a Service, a policy sees the usual port.
pub(super) fn with_egress(mut policy: NetworkPolicy, valid: &Valid, seen: &Observed) -> NetworkPolicy {
    if let Some((spec, request)) = policy.spec.as_mut().zip(request(valid, seen)) {
        let ports = BTreeSet::from([POSTGRES_PORT, request.source.port]);
        spec.egress.get_or_insert_default().push(allow_to(None, ports.into_iter().map(tcp).collect()));
    }
    policy
}
