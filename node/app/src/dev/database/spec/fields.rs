//! Refuses unknown fields, as `kubectl apply` does. The known ones come from the schema of the resource.

use anyhow::{Context, bail};
use serde_norway::Value;

const CRD: &str = include_str!("../../../../../../crds/shardeddatabase.yaml");
/// Kubernetes' own objects are not in that schema. The content of a field without a schema is not checked.
const METADATA: &str = "{type: object, properties: {name, generateName, namespace, labels, annotations, finalizers, \
    ownerReferences, uid, resourceVersion, generation, creationTimestamp, deletionTimestamp, \
    deletionGracePeriodSeconds, managedFields, selfLink}}";
const SECRET: &str = "{type: object, properties: {type, immutable, data, stringData}}";

/// `object`: a ShardedDatabase or a Secret.
pub(super) fn check(object: &Value) -> anyhow::Result<()> {
    let kind = object["kind"].as_str().unwrap_or_default();
    let mut schema: Value = if kind == "Secret" {
        serde_norway::from_str(SECRET)?
    } else {
        serde_norway::from_str::<Value>(CRD)?["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone()
    };
    let fields = &mut schema["properties"];
    (fields["apiVersion"], fields["kind"]) = (Value::Null, Value::Null);
    fields["metadata"] = serde_norway::from_str(METADATA)?;
    check_below("", object, &schema).context(kind.to_owned())
}

fn check_below(path: &str, value: &Value, schema: &Value) -> anyhow::Result<()> {
    for (at, item) in value.as_sequence().into_iter().flatten().enumerate() {
        check_below(&format!("{path}[{at}]"), item, &schema["items"])?;
    }
    // The keys of a map are free.
    if schema["type"] != "object" || !schema["additionalProperties"].is_null() {
        return Ok(());
    }
    for (key, field) in value.as_mapping().into_iter().flatten() {
        let name = serde_norway::to_string(key)?;
        let path = format!("{path}{}{}", if path.is_empty() { "" } else { "." }, name.trim_end());
        match schema["properties"].get(key) {
            Some(schema) => check_below(&path, field, schema)?,
            None => bail!("{path} is unknown; {}", hint(&name, schema)),
        }
    }
    Ok(())
}

fn hint(name: &str, schema: &Value) -> String {
    let known = schema["properties"].as_mapping().into_iter().flatten();
    let known: Vec<&str> = known.filter_map(|(name, _)| name.as_str()).collect();
    let letters = |name: &str| name.replace(|c: char| !c.is_alphanumeric(), "").to_lowercase();
    match known.iter().find(|known| letters(known) == letters(name)) {
        Some(meant) => format!("did you mean {meant}?"),
        None if known.is_empty() => "there are no fields here".to_owned(),
        None => format!("known here: {}", known.join(", ")),
    }
}
