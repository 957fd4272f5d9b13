//! The spec of a restored copy. It is edited as JSON, so that fields of a newer operator are kept.

use std::collections::BTreeSet;

use jiff::Timestamp;
use quartet_input::amount;
use serde_json::{Value, json};

use super::moment::Moment;
use crate::kubectl::{list, text};
use crate::resource::{Kind, Resource};

/// The fields that no copy gets, and why.
const REMOVED: [(&str, &str); 10] = [
    ("backup", "a second folder in the source's prefix would make `latest` ambiguous"),
    ("metadata.mysql", "it names the source's database"),
    ("import", "the copy must not follow that server"),
    ("recovery.bootstrapFrom", "it names a member of the source"),
    ("paused", "the copy must run"),
    ("hibernated", "the copy must run"),
    ("moves.preview", "the copy has no move to preview"),
    ("tls.secretName", "that certificate has the source's host names"),
    ("service", "the copy must not take the source's addresses or host names"),
    ("writerService", "the copy must not take the source's addresses or host names"),
];
/// The fields that name a Secret with a password or token. Without them, the operator generates one.
const CREDENTIALS: [&str; 3] =
    ["users.*.passwordSecretRef", "auth.tokens.*.secretRef", "proxy.stats.credentialsSecretRef"];
/// The fields that a move changes. Until it is complete, the backups have the values of `status.serving`.
const MOVED: [&str; 5] = ["shards", "version", "image", "sharding", "referenceTables"];

pub(super) struct CopySpec {
    pub(super) fields: Value,
    /// One line for each difference from the source's spec.
    pub(super) changes: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl CopySpec {
    /// `namespace`: of the copy. `largest_volume`: of the source, in bytes.
    pub(super) fn of(
        source: &Resource,
        namespace: &str,
        moment: &Moment,
        largest_volume: Option<u64>,
    ) -> Self {
        let (spec, status) = (&source.object["spec"], &source.object["status"]);
        let mut copy = Self { fields: spec.clone(), changes: Vec::new(), warnings: warnings(source, moment) };
        copy.set_restore(&spec["backup"]["s3"], moment);

        for (path, why) in REMOVED {
            copy.remove(path, why);
        }
        if namespace != source.namespace() {
            for path in CREDENTIALS {
                copy.remove(path, "that Secret is in the source's namespace, so the copy generates its own");
            }
        }

        if status["move"].is_object() {
            for field in MOVED {
                copy.set_serving(field, &status["serving"][field]);
            }
        }
        let size = amount::size(text(&spec["storage"]["size"])).ok();
        if let Some(grown) = largest_volume.filter(|largest| size.is_some_and(|size| size < *largest)) {
            let grown = amount::plain_size(grown);
            copy.changes
                .push(format!("storage.size is {grown}, because a volume of the source has grown to that"));
            copy.fields["storage"]["size"] = json!(grown);
        }
        copy
    }

    fn set_restore(&mut self, bucket: &Value, moment: &Moment) {
        let mut restore = json!({"s3": bucket, "backup": moment.backup});
        // S3 decrypts an object without being told how it was encrypted.
        take(&mut restore, "s3.serverSideEncryption");
        take(&mut restore, "s3.kmsKeyId");
        if let Some(time) = moment.time {
            restore["time"] = json!(time);
        }

        self.changes.push(format!("restore is {restore}"));
        self.fields["restore"] = restore;
    }

    fn set_serving(&mut self, field: &str, serving: &Value) {
        if is_blank(serving) {
            self.remove(field, "the source's move to it is not complete");
        } else if self.fields[field] != *serving {
            self.changes.push(format!("{field} is {serving}, because the source's move is not complete"));
            self.fields[field] = serving.clone();
        }
    }

    fn remove(&mut self, path: &str, why: &str) {
        if !take(&mut self.fields, path).iter().all(is_blank) {
            self.changes.push(format!("{} is removed, because {why}", path.replace(".*", "[]")));
        }
    }
}

/// The kinds and names of the objects without which a resource with this spec does not start.
pub(super) fn needed_objects(spec: &Value) -> BTreeSet<(&'static str, &str)> {
    let mut needed = BTreeSet::from([
        ("secret", text(&spec["restore"]["s3"]["secretRef"]["name"])),
        ("serviceaccount", text(&spec["serviceAccountName"])),
    ]);
    for variable in list(&spec["env"]) {
        for (kind, field) in [("secret", "secretKeyRef"), ("configmap", "configMapKeyRef")] {
            let reference = &variable["valueFrom"][field];
            if reference["optional"] != true {
                needed.insert((kind, text(&reference["name"])));
            }
        }
    }
    needed.retain(|(_, name)| !name.is_empty());
    needed
}

fn warnings(source: &Resource, moment: &Moment) -> Vec<String> {
    let mut warnings = Vec::new();
    if source.kind == Kind::Galera {
        warnings.push("Scheduled events (CREATE EVENT) of the source also run in the copy.".to_owned());
    }

    let retired = list(&source.object["status"]["retired"]).iter();
    let last_move = retired.filter_map(|shards| text(&shards["servedUntil"]).parse::<Timestamp>().ok()).max();
    let backup_start = quartet_client::backup::parse_name(&moment.backup).map(|(_, started)| started);
    if let Some((moved, wanted)) = last_move.zip(moment.time.or(backup_start))
        && wanted < moved
    {
        warnings.push(format!(
            "Warning: the source moved to its present shards at {moved}. An earlier state needs the earlier values of \
             {}. Use --print, and set them in the manifest.",
            MOVED.join(", ")
        ));
    }
    warnings
}

/// Removes the values at a path such as `users.*.name`, where `*` stands for each item of a list, and returns them.
fn take(value: &mut Value, path: &str) -> Vec<Value> {
    match (path.split_once('.'), value) {
        (None, Value::Object(fields)) => fields.remove(path).into_iter().collect(),
        (Some(("*", rest)), Value::Array(items)) => {
            items.iter_mut().flat_map(|item| take(item, rest)).collect()
        }
        (Some((field, rest)), Value::Object(fields)) => {
            fields.get_mut(field).map_or_default(|inner| take(inner, rest))
        }
        _ => Vec::new(),
    }
}

/// Whether a field with this value means the same as none.
fn is_blank(value: &Value) -> bool {
    [Value::Null, json!(false), json!(""), json!([]), json!({})].contains(value)
}

#[cfg(test)]
pub(super) mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Args;

    /// In the namespace `prod`, with two backups. `changes`: more fields for its `spec` and its `status`.
    pub(in crate::restore) fn source(kind: Kind, changes: &Value) -> Resource {
        let backup = |day: u8| {
            json!({"name": format!("store-1a2b3c4d-202701{day}-030000"), "bytes": 1,
                "startedAt": format!("2027-01-{day}T03:00:00Z"), "completedAt": format!("2027-01-{day}T03:01:00Z")})
        };
        let s3 = json!({"bucket": "backups", "secretRef": {"name": "key"}, "serverSideEncryption": "AES256"});
        let mut object = json!({
            "metadata": {"name": "store", "namespace": "prod"},
            "spec": {"backup": {"s3": s3}},
            "status": {"backups": [backup(31), backup(30)], "restorableUntil": "2027-01-31T14:20:00Z"},
        });
        for part in ["spec", "status"] {
            object[part]
                .as_object_mut()
                .unwrap()
                .extend(changes[part].as_object().cloned().unwrap_or_default());
        }
        Resource::read(&Args::parse_from(["x", "status", "a/b"]).kubectl, kind, object).unwrap()
    }

    fn newest() -> Moment {
        Moment { backup: "store-1a2b3c4d".into(), time: None }
    }

    #[test]
    fn the_copy_has_nothing_that_leads_to_the_source_and_keeps_all_else() {
        let spec = json!({
            "future": {"a": 1}, "paused": true, "hibernated": false, "import": {"finish": true},
            "metadata": {"embedded": {}, "mysql": {"database": "files"}}, "service": {"type": "LoadBalancer"},
            "tls": {"required": true, "secretName": "own"}, "recovery": {"bootstrapFrom": {"member": 1}},
            "restore": {"follow": false}, "storage": {"size": "1Gi", "maxSize": "9Gi"},
        });
        let copy =
            CopySpec::of(&source(Kind::Storage, &json!({"spec": spec})), "prod", &newest(), Some(1536 << 20));

        let restore =
            json!({"s3": {"bucket": "backups", "secretRef": {"name": "key"}}, "backup": "store-1a2b3c4d"});
        let expected = json!({
            "future": {"a": 1}, "metadata": {"embedded": {}}, "tls": {"required": true}, "recovery": {},
            "restore": restore, "storage": {"size": "1536Mi", "maxSize": "9Gi"},
        });
        assert_eq!(copy.fields, expected);
        let named: Vec<_> = copy.changes.iter().filter_map(|change| change.split(' ').next()).collect();
        assert_eq!(
            named.join(" "),
            "restore backup metadata.mysql import recovery.bootstrapFrom paused tls.secretName service storage.size"
        );
    }

    #[test]
    fn a_copy_in_another_namespace_generates_its_passwords_and_needs_its_own_secrets() {
        let variable = |name: &str, optional: bool| json!({"valueFrom": {"secretKeyRef": {"name": name, "optional": optional}}});
        let spec = json!({
            "users": [{"name": "app", "passwordSecretRef": {"name": "app"}}, {"name": "web"}],
            "env": [variable("proxy", false), variable("extra", true), {"value": "1"}], "serviceAccountName": "role",
        });
        let shop = source(Kind::Galera, &json!({"spec": spec}));
        assert_eq!(CopySpec::of(&shop, "prod", &newest(), None).fields["users"], spec["users"]);

        let copy = CopySpec::of(&shop, "staging", &newest(), None).fields;
        assert_eq!(copy["users"], json!([{"name": "app"}, {"name": "web"}]));
        let needed = Vec::from_iter(needed_objects(&copy));
        assert_eq!(needed, [("secret", "key"), ("secret", "proxy"), ("serviceaccount", "role")]);
    }

    #[test]
    fn during_a_move_the_copy_has_the_shards_that_serve() {
        let changes = json!({
            "spec": {"shards": 4, "version": "17", "referenceTables": ["countries"]},
            "status": {
                "move": {}, "serving": {"shards": 2, "version": "17", "image": "", "referenceTables": []},
                "retired": [{"servedUntil": "2027-01-31T00:00:00Z"}],
            },
        });
        let store = source(Kind::Sharded, &changes);
        let mut copy = CopySpec::of(&store, "prod", &newest(), None);
        take(&mut copy.fields, "restore");
        assert_eq!((copy.fields, copy.warnings.len()), (json!({"shards": 2, "version": "17"}), 0));

        let earlier = Moment { backup: "store-1a2b3c4d-20270130-030000".into(), time: None };
        assert!(CopySpec::of(&store, "prod", &earlier, None).warnings[0].contains("2027-01-31T00:00:00Z"));
    }

    #[test]
    fn kubectl_reads_a_printed_text_as_text() {
        for word in ["on", "off", "No", "y", "17", "010", "1e3", "12:30", "null"] {
            let printed = serde_saphyr::to_string(&json!({"a": word})).unwrap();
            assert!(printed.contains(['"', '\'']), "{printed}");
        }
    }
}
