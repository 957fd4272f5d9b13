//! Passes `spec.import` and its Secret to the members, and lets users only read until the import is done.

use jiff::Timestamp;
use quartet_client::import::{FILE, Phase, Progress, Request, Source};
use quartet_crds::{
    common::{Access, Import, ImportStatus, UriRef},
    conditions::{Observation, Reason},
    galera_cluster::GaleraCluster,
};

use super::{CLIENT_PORT, LiveCluster, Valid};
use crate::{
    children::secrets::value,
    import::{condition_with_differences, status_with_differences},
    names,
    reconcile::Fault,
    spec::faults::fault,
};

/// The Secret of passwords must have room for the URI and the CA.
const SOURCE_BYTES_MAX: usize = 512 << 10;
/// The limit of `CHANGE MASTER`.
const PASSWORD_BYTES_MAX: usize = 96;

fn recorded(obj: &GaleraCluster) -> Option<&ImportStatus> {
    obj.status.as_ref()?.import.as_ref()
}

pub(super) fn is_unfinished(obj: &GaleraCluster) -> bool {
    recorded(obj).map_or(obj.spec.import.is_some(), |status| status.completed_at.is_none())
}

/// The spec that is in effect. It has `import` only until the status records the end.
pub(super) fn restricted(obj: &GaleraCluster, mut valid: Valid) -> Valid {
    if is_unfinished(obj) {
        // Consumers would get the source's GTIDs.
        for user in &mut valid.spec.users {
            (user.access, user.replication) = (Access::ReadOnly, false);
        }
    } else {
        valid.spec.import = None;
    }
    valid
}

/// A missing request would cancel the import, so the last one stays while the source's Secret is unusable.
pub(super) fn request(valid: &Valid, seen: &LiveCluster) -> Option<Request> {
    let import = valid.spec.import.as_ref()?;
    wanted(valid, seen, import).ok().or_else(|| {
        let last = value(seen.own_secrets.get(&names::passwords(&valid.parent.name))?, FILE)?;
        Some(Request { id: id(valid), finish: import.finish, ..serde_json::from_slice(&last.0).ok()? })
    })
}

pub(super) fn fault_of(valid: &Valid, seen: &LiveCluster) -> Option<Fault> {
    wanted(valid, seen, valid.spec.import.as_ref()?).err()
}

/// The status and the condition. None without an import, or if it was removed before it had begun.
pub(super) fn report(
    obj: &GaleraCluster,
    seen: &LiveCluster,
    now: Timestamp,
) -> Option<(ImportStatus, Observation)> {
    let mut progress = seen.import.clone();
    if obj.spec.import.is_none() {
        recorded(obj)
            .filter(|it| it.copied_bytes > 0 || !["Blocked", "Checking"].contains(&it.phase.as_str()))?;
        let message = "The data is incomplete, and users can only read. Create a new resource.".into();
        progress = progress.or(Some(Progress { phase: Phase::Canceled, message, ..Progress::default() }));
    }
    let status =
        status_with_differences(recorded(obj), progress.as_ref(), seen.import_differences.as_deref(), now);
    let condition = condition_with_differences(&status, progress.as_ref(), obj.spec.import.as_ref());
    Some((status, condition))
}

fn id(valid: &Valid) -> String {
    valid.parent.uid.replace('-', "")
}

fn wanted(valid: &Valid, seen: &LiveCluster, import: &Import) -> Result<Request, Fault> {
    let source = source(seen, &import.uri_secret_ref)
        .map_err(|(reason, why)| fault("spec.import.uriSecretRef", reason, why))?;
    // Stored code can name its database, so the name cannot change.
    let databases = &valid.spec.databases;
    let is_only = source.database.is_empty() && databases.len() == 1;
    let target = databases.iter().find(|it| (is_only || it.name == source.database) && it.init_sql.is_none());
    let why =
        "must have the database that the URI of spec.import names, under the same name and without initSql";
    let database = target.ok_or_else(|| fault("spec.databases", Reason::SpecInvalid, why))?.name.clone();
    Ok(Request { id: id(valid), source, database, finish: import.finish, ..Request::default() })
}

fn source(seen: &LiveCluster, UriRef { name, key }: &UriRef) -> Result<Source, (Reason, String)> {
    let missing = |why: &str| (Reason::SecretNotFound, format!("Secret \"{name}\" {why}"));
    let invalid = |why: &str| (Reason::SecretInvalid, format!("\"{key}\" in Secret \"{name}\" {why}"));
    let secret = seen.user_secrets.get(name).ok_or_else(|| missing("not found in this namespace"))?;
    let [uri, ca] = [key.as_str(), "ca.crt"]
        .map(|key| value(secret, key).map(|it| String::from_utf8_lossy(&it.0).into_owned()));
    let uri = uri.ok_or_else(|| missing(&format!("has no key \"{key}\"")))?;
    let source = Source::parse(&uri, ca.as_deref(), &["mysql", "mariadb"], CLIENT_PORT)
        .map_err(|why| invalid(&why))?;
    if uri.len() + ca.map_or(0, |ca| ca.len()) > SOURCE_BYTES_MAX {
        Err(invalid("must have at most 512 KiB, together with ca.crt"))
    } else if source.password.len() > PASSWORD_BYTES_MAX {
        Err(invalid("must have a password of at most 96 bytes"))
    } else if source.options.is_empty() {
        Ok(source)
    } else {
        Err(invalid("must have no parameters after '?'; to require TLS, add the key ca.crt"))
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Secret;
    use quartet_client::{galera::Privileges, import::Difference};
    use quartet_crds::conditions::Type;

    use super::*;
    use crate::{
        children::secrets::text,
        galera_cluster::fixture::{Cluster, cluster},
    };

    /// The reason of Ready, whether the members have a request, and whether the owner is limited.
    fn after(cluster: &mut Cluster, phase: Option<Phase>) -> (String, bool, bool) {
        cluster.own.import = phase.map(|phase| Progress { phase, ..Progress::default() });
        for _ in 0..2 {
            cluster.reconcile(usize::MAX);
        }
        let file = |name| value(&cluster.secrets["shop-passwords"], name).is_some_and(|it| it.0 != b"null");
        (cluster.condition(Type::Ready).1, file(FILE), file(Privileges::FILE))
    }

    fn following() -> Cluster {
        let uri_secret_ref = UriRef { name: "old".into(), key: "uri".into() };
        let import = Import { uri_secret_ref, finish: false, max_source_wal: None, accept: Vec::new() };
        let mut cluster = cluster().settled().with_spec(|spec| spec.import = Some(import));
        assert_eq!(after(&mut cluster, None), ("SecretNotFound".into(), false, true));
        for (uri, reason) in [
            ("mysql://u:p@h/beauty?ssl=0", "SecretInvalid"),
            ("mysql://u:p@h/other", "SpecInvalid"),
            ("mysql://u:p@h\n", "Importing"),
        ] {
            let data = Some([("uri".to_owned(), text(uri))].into());
            cluster.own.user_secrets.insert("old".into(), Secret { data, ..Secret::default() });
            assert_eq!(
                after(&mut cluster, Some(Phase::Following)),
                (reason.into(), reason == "Importing", true)
            );
        }
        cluster
    }

    #[test]
    fn users_write_only_after_the_import_is_done() {
        let mut cluster = following();
        cluster.own.user_secrets.clear();
        assert_eq!(after(&mut cluster, None), ("SecretNotFound".into(), true, true));
        after(&mut cluster, Some(Phase::Done));
        cluster.settle();
        assert_eq!(after(&mut cluster, None), ("AllMembersReady".into(), false, false));
    }

    #[test]
    fn differences_are_named_and_stay_after_the_import() {
        let mut cluster = following();
        let status = |cluster: &Cluster| cluster.resource.status.clone().unwrap();
        let message = |cluster: &Cluster| {
            status(cluster).conditions.into_iter().find(|it| it.type_ == "Importing").unwrap().message
        };
        cluster.own.import_differences =
            Some(vec![Difference::new("view", "stale", "It is left out.", true)]);
        after(&mut cluster, Some(Phase::Following));
        assert!(message(&cluster).contains("import.finish waits until import.accept has: view/stale."));

        cluster.own.import_differences = None;
        cluster.change(|spec| {
            spec.import.as_mut().unwrap().accept = vec!["view/stale ".into(), "view/*".into()];
        });
        after(&mut cluster, Some(Phase::Following));
        let named = "Differences from the source: view/stale.";
        let unmatched = "These names in import.accept match no difference: view/*.";
        assert!(message(&cluster).ends_with(&format!("{unmatched} {named}")), "{}", message(&cluster));
        let file = value(&cluster.secrets["shop-passwords"], quartet_client::additions::FILE).unwrap();
        assert_eq!(file.0, br#"{"importAccept":["view/stale ","view/*"]}"#);

        after(&mut cluster, Some(Phase::Done));
        cluster.change(|spec| spec.import = None);
        after(&mut cluster, None);
        assert_eq!(message(&cluster), format!("The import is done. {named}"));
        assert!(status(&cluster).import.unwrap().differences[0].blocking);
    }

    #[test]
    fn a_canceled_import_stays_read_only() {
        let mut cluster = following().with_spec(|spec| spec.import = None);
        assert_eq!(after(&mut cluster, None), ("ImportBlocked".into(), false, true));
    }
}
