//! Checks an object as `kubectl apply` does. All fields, limits and rules come from the generated CRD.
//!
//! Version 0.2.0 checked only the names of fields. Its manifests still run, so what else Kubernetes would refuse in
//! them is only a warning.

use anyhow::{Context, bail};
use serde_json::Value;

use super::schema;

const CRD: &str = include_str!("../../../../../../crds/shardeddatabase.yaml");
/// The kinds that `dev` reads, with their `apiVersion`.
const KINDS: [(&str, &str); 2] = [("ShardedDatabase", "quartet.dev/v1alpha1"), ("Secret", "v1")];
/// Kubernetes' own objects are not in that schema. The content of a field without a schema is not checked.
const METADATA: &str = "{type: object, properties: {name: {type: string}, generateName, namespace, labels, annotations, \
    finalizers, ownerReferences, uid, resourceVersion, generation, creationTimestamp, deletionTimestamp, \
    deletionGracePeriodSeconds, managedFields, selfLink}}";
const SECRET: &str = "{type: object, properties: {type, immutable, \
    data: &texts {type: object, additionalProperties: {type: string}}, stringData: *texts}}";
/// The fields that `dev` reads, and that 0.2.0 did not know: in the spec, and in a user.
const NEWER_FIELDS: [&str; 6] = [
    "/failover",
    "/import",
    "/moves/preview",
    "/moves/maxPause",
    "/moves/giveUpAfter",
    "/moves/allowRefusedCode",
];
const NEWER_USER_FIELDS: [&str; 4] = ["access", "alsoDatabases", "monitor", "replication"];

/// Values that the schema does not allow.
#[derive(Default)]
struct Violations {
    /// Types, sizes and missing fields. The rules cannot be evaluated then.
    structure: Vec<String>,
    /// Patterns and ranges.
    mismatches: Vec<String>,
}

/// Returns a ShardedDatabase or Secret without its empty fields, and None for any other object. Adds to `refusals` why
/// Kubernetes would refuse it.
pub(super) fn accept(
    document: &serde_norway::Value,
    refusals: &mut Vec<String>,
) -> anyhow::Result<Option<serde_norway::Value>> {
    let given = document["kind"].as_str().unwrap_or_default();
    let Some((kind, version)) = KINDS.into_iter().find(|(kind, _)| kind.eq_ignore_ascii_case(given)) else {
        return Ok(None);
    };

    // Unlike kubectl, `dev` knows the version of each kind.
    let given_version = document["apiVersion"].as_str().unwrap_or(version);
    if (given, given_version) != (kind, version) {
        refusals.push(format!(
            "no matches for kind {given:?} in version {given_version:?}; use kind: {kind} and apiVersion: {version}"
        ));
    }
    if given != kind {
        return Ok(None);
    }

    let mut object = serde_json::to_value(document)?;
    let found = check(kind, &mut object).context(kind)?;
    refusals.extend(found.into_iter().map(|why| format!("{kind}: {why}")));
    if !refusals.is_empty() && has_newer_fields(&object["spec"]) {
        bail!(refusals.join("; "));
    }

    if let Some(version) = object.pointer_mut("/spec/version").filter(|version| version.is_number()) {
        *version = version.to_string().into();
    }
    Ok(Some(serde_norway::to_value(object)?))
}

fn has_newer_fields(spec: &Value) -> bool {
    let mut users = spec["users"].as_array().into_iter().flatten();
    NEWER_FIELDS.iter().any(|path| spec.pointer(path).is_some())
        || users.any(|user| NEWER_USER_FIELDS.iter().any(|field| user.get(field).is_some()))
}

/// Returns why Kubernetes would refuse the values. An unknown field is an error.
fn check(kind: &str, object: &mut Value) -> anyhow::Result<Vec<String>> {
    let mut schema: Value = if kind == "Secret" {
        serde_norway::from_str(SECRET)?
    } else {
        serde_norway::from_str::<Value>(CRD)?["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take()
    };
    let fields = &mut schema["properties"];
    (fields["apiVersion"], fields["kind"], fields["status"]) = (Value::Null, Value::Null, Value::Null);
    fields["metadata"] = serde_norway::from_str(METADATA)?;

    let mut found = Violations::default();
    check_below("", object, &schema, &mut found)?;
    if object.pointer("/metadata/name").is_none_or(|name| name == "") {
        found.structure.push("metadata.name: Required value".to_owned());
    }
    if !found.structure.is_empty() {
        return Ok(found.structure);
    }

    // A rule's message says more than a pattern or one end of a range.
    Ok(schema::check_rules(object, schema).map_or_else(|rule| vec![rule.to_string()], |()| found.mismatches))
}

fn check_below(path: &str, value: &mut Value, schema: &Value, found: &mut Violations) -> anyhow::Result<()> {
    match value {
        Value::Array(items) if schema["type"] == "array" => {
            for (at, item) in items.iter_mut().enumerate() {
                check_below(&format!("{path}[{at}]"), item, &schema["items"], found)?;
            }
        }
        Value::Object(fields) if schema["type"] == "object" => {
            for (name, field) in fields.iter_mut() {
                let path = format!("{path}{}{name}", if path.is_empty() { "" } else { "." });
                match schema["properties"].get(name).or(schema.get("additionalProperties")) {
                    Some(_) if field.is_null() => {}
                    Some(schema) => check_below(&path, field, schema, found)?,
                    None => bail!("{path} is unknown; {}", hint(name, schema)),
                }
            }
            fields.retain(|_, field| !field.is_null());
        }
        // kubectl reads YAML 1.1.
        Value::String(word) if schema["type"] == "boolean" => match word.to_lowercase().as_str() {
            "y" | "yes" | "on" => *value = true.into(),
            "n" | "no" | "off" => *value = false.into(),
            _ => {}
        },
        _ => {}
    }

    found.structure.extend(schema::check_value(path, value, schema).err().map(|why| why.to_string()));
    found
        .mismatches
        .extend(schema::mismatch(value, schema)?.map(|why| format!("{path}: Invalid value: {value}: {why}")));
    Ok(())
}

fn hint(name: &str, schema: &Value) -> String {
    let known = schema["properties"].as_object().into_iter().flatten();
    let known: Vec<&str> = known.map(|(name, _)| name.as_str()).collect();
    let letters = |name: &str| name.replace(|c: char| !c.is_alphanumeric(), "").to_lowercase();
    match known.iter().find(|known| letters(known) == letters(name)) {
        Some(meant) => format!("did you mean {meant}?"),
        None if known.is_empty() => "there are no fields here".to_owned(),
        None => format!("known here: {}", known.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Spec;

    fn manifest(spec: &str) -> String {
        format!("kind: ShardedDatabase\nmetadata: {{name: a}}\nspec: {spec}")
    }

    #[test]
    fn what_the_api_server_refuses_is_refused_with_its_field_if_it_never_ran() {
        let valid = manifest("{}");
        for (text, wanted) in [
            (valid.replace("ShardedD", "shardedd"), "use kind: ShardedDatabase"),
            (valid.replace("name: a", "name: "), "metadata.name: Required value"),
            (manifest("{shards: 0}"), "spec.shards: shards must be between 1 and 16"),
            (manifest("{shards: 17, version: 15}"), "spec.shards"),
            (manifest("{replicasPerShard: 65535}"), "spec.replicasPerShard"),
            (manifest("{version: 14}"), "spec.version: must be one of"),
            (manifest("{reads: {maxLag: soon}}"), "spec.reads.maxLag: must be a duration"),
            (manifest("{version: 15, shard: 1}"), "spec.shard is unknown"),
            (manifest("{failover: {leaseDuration: 1ms}}"), "leaseDuration"),
            (manifest("{users: [{name: a, access: readOnly}]}"), "spec.users[0].database: Required value"),
        ] {
            let error = format!("{:#}", Spec::parse(&text).unwrap_err());
            assert!(error.contains(wanted), "{text}\n{error}");
        }
    }

    #[test]
    fn a_manifest_that_an_earlier_version_ran_gets_a_warning() {
        let valid = manifest("{}");
        for (text, wanted) in [
            (format!("apiVersion: quartet.dev/v1\n{valid}"), "apiVersion: quartet.dev/v1alpha1"),
            (format!("{valid}\n---\nkind: secret"), "use kind: Secret"),
            (valid.replace("name: a", "name: My_Store"), "metadata.name must be a DNS label"),
            (manifest("{version: 15}"), "spec.version: Invalid value: \"integer\": must be of type string"),
            (manifest("{storage: {size: [1]}}"), "spec.storage.size: Invalid value: \"array\""),
            (manifest("{users: [{name: a}]}"), "spec.users[0].database: Required value"),
            (manifest("{databases: [{name: a}, {name: a}]}"), "spec.databases[1]: Duplicate value"),
            (manifest("{referenceTables: ['']}"), "spec.referenceTables[0]: should have at least 1"),
            (manifest("{securityContext: {runAsUser: 0}}"), "runAsUser: Invalid value: 0: should be greater"),
            (manifest("{resources: {limits: {cpu: many}}}"), "cpu: Invalid value: \"many\": should match"),
        ] {
            let warnings = Spec::parse(&text).unwrap().warnings.join("; ");
            assert!(warnings.contains(wanted), "{text}\n{warnings}");
        }

        assert_eq!(Spec::parse(&manifest("{version: 15}")).unwrap().version.as_deref(), Some("15"));
    }

    #[test]
    fn what_the_api_server_accepts_is_accepted() {
        let spec = Spec::parse(&manifest("{shards: null, users: null, moves: {enabled: yes}}")).unwrap();
        assert_eq!((spec.shards, spec.moves.enabled), (2, true));

        let example = Spec::parse(include_str!("../../../../../../examples/production/shardeddatabase.yaml"));
        assert!(spec.warnings.is_empty() && example.unwrap().warnings.is_empty());
    }
}
