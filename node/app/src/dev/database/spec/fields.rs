//! Accepts and refuses an object as `kubectl apply` does. All fields, limits and rules come from the generated CRD.

use anyhow::{Context, bail, ensure};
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

/// Returns a valid ShardedDatabase or Secret without its empty fields, and None for any other object.
pub(super) fn accept(document: &serde_norway::Value) -> anyhow::Result<Option<serde_norway::Value>> {
    let given = document["kind"].as_str().unwrap_or_default();
    let Some((kind, version)) = KINDS.into_iter().find(|(kind, _)| kind.eq_ignore_ascii_case(given)) else {
        return Ok(None);
    };
    // Unlike kubectl, `dev` knows the version of each kind.
    let given_version = document["apiVersion"].as_str().unwrap_or(version);
    ensure!(
        (given, given_version) == (kind, version),
        "no matches for kind {given:?} in version {given_version:?}; use kind: {kind} and apiVersion: {version}"
    );
    let mut object = serde_json::to_value(document)?;
    check(kind, &mut object).context(kind)?;
    Ok(Some(serde_norway::to_value(object)?))
}

fn check(kind: &str, object: &mut Value) -> anyhow::Result<()> {
    let mut schema: Value = if kind == "Secret" {
        serde_norway::from_str(SECRET)?
    } else {
        serde_norway::from_str::<Value>(CRD)?["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take()
    };
    let fields = &mut schema["properties"];
    (fields["apiVersion"], fields["kind"], fields["status"]) = (Value::Null, Value::Null, Value::Null);
    fields["metadata"] = serde_norway::from_str(METADATA)?;
    let mut mismatches = Vec::new();
    check_below("", object, &schema, &mut mismatches)?;
    let name = object.pointer("/metadata/name");
    ensure!(name.is_some_and(|name| name != ""), "metadata.name: Required value");
    // A rule's message says more than a pattern or one end of a range.
    schema::check_rules(object, schema)?;
    ensure!(mismatches.is_empty(), mismatches.join("; "));
    Ok(())
}

fn check_below(
    path: &str,
    value: &mut Value,
    schema: &Value,
    mismatches: &mut Vec<String>,
) -> anyhow::Result<()> {
    match value {
        Value::Array(items) if schema["type"] == "array" => {
            for (at, item) in items.iter_mut().enumerate() {
                check_below(&format!("{path}[{at}]"), item, &schema["items"], mismatches)?;
            }
        }
        Value::Object(fields) if schema["type"] == "object" => {
            for (name, field) in fields.iter_mut() {
                let path = format!("{path}{}{name}", if path.is_empty() { "" } else { "." });
                match schema["properties"].get(name).or(schema.get("additionalProperties")) {
                    Some(_) if field.is_null() => {}
                    Some(schema) => check_below(&path, field, schema, mismatches)?,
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
    schema::check_value(path, value, schema)?;
    mismatches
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
    fn what_the_api_server_refuses_is_refused_with_its_field() {
        let valid = manifest("{}");
        for (text, wanted) in [
            (valid.replace("ShardedD", "shardedd"), "use kind: ShardedDatabase"),
            (format!("apiVersion: quartet.dev/v1\n{valid}"), "apiVersion: quartet.dev/v1alpha1"),
            (valid.replace("name: a", "name: "), "metadata.name: Required value"),
            (valid.replace("name: a", "name: My_Store"), "metadata.name must be a DNS label"),
            (manifest("{shards: 0}"), "spec.shards: shards must be between 1 and 16"),
            (manifest("{version: 15}"), "spec.version: Invalid value: \"integer\": must be of type string"),
            (manifest("{reads: {maxLag: soon}}"), "spec.reads.maxLag: must be a duration"),
            (manifest("{replicasPerShard: 0, replication: {mode: SYNC}}"), "replicasPerShard"),
            (manifest("{users: [{name: a}]}"), "spec.users[0].database: Required value"),
            (manifest("{databases: [{name: a}, {name: a}]}"), "spec.databases[1]: Duplicate value"),
            (manifest("{referenceTables: ['']}"), "spec.referenceTables[0]: should have at least 1"),
            (manifest("{securityContext: {runAsUser: 0}}"), "runAsUser: Invalid value: 0: should be greater"),
            (manifest("{resources: {limits: {cpu: many}}}"), "cpu: Invalid value: \"many\": should match"),
        ] {
            let error = format!("{:#}", Spec::parse(&text).unwrap_err());
            assert!(error.contains(wanted), "{text}\n{error}");
        }
    }

    #[test]
    fn what_the_api_server_accepts_is_accepted() {
        let spec = Spec::parse(&manifest("{shards: null, users: null, moves: {enabled: yes}}")).unwrap();
        assert_eq!((spec.shards, spec.moves.enabled), (2, true));
        Spec::parse(include_str!("../../../../../../examples/production/shardeddatabase.yaml")).unwrap();
    }
}
