//! For tests: compares an `OpenAPI` document with the routes.
#![allow(clippy::unwrap_used, clippy::panic, reason = "only tests use it")]

use std::collections::{BTreeMap, BTreeSet};

use axum::Router;
use serde_json::{Value, json};

use crate::routes;

const COMPONENTS: &str = "#/components/";

/// Operations are named like `GET /status`. HEAD counts as part of GET, as in axum.
#[derive(Debug)]
pub struct Document {
    json: Value,
    answered: BTreeSet<String>,
    /// Fields of answers as `Schema.field`: in the document, and in received answers.
    declared: BTreeSet<String>,
    seen: BTreeSet<String>,
}

impl Document {
    pub fn parse(text: &str) -> Self {
        let json = serde_json::from_str(text).unwrap();
        Self { json, answered: BTreeSet::new(), declared: BTreeSet::new(), seen: BTreeSet::new() }
    }

    pub fn operations(&self) -> BTreeSet<String> {
        let paths = self.json["paths"].as_object().unwrap().iter();
        let methods =
            paths.flat_map(|(path, item)| item.as_object().unwrap().keys().map(move |of| (of, path)));
        let methods = methods.filter(|(method, _)| *method != "head");
        methods.map(|(method, path)| format!("{} {path}", method.to_uppercase())).collect()
    }

    /// Sends each operation an unknown field. The error lists all known ones.
    pub async fn check_requests(&self, mut ask: impl AsyncFnMut(&str, &str, String) -> (u16, Value)) {
        for operation in self.operations() {
            let (method, path) = operation.split_once(' ').unwrap();
            let described = self.operation(&operation);
            let parameters = described["parameters"].as_array().into_iter().flatten();
            let query: BTreeSet<_> =
                parameters.filter(|of| of["in"] == "query").map(|of| text(&of["name"])).collect();
            let body = &described["requestBody"]["content"]["application/json"];
            if !query.is_empty() {
                let (status, answer) = ask(method, &format!("{path}?none=1"), String::new()).await;
                assert_eq!((status, taken(&answer)), (400, query), "{operation}: {answer}");
            } else if !body.is_null() {
                let fields = self.resolved(&body["schema"]).1["properties"].as_object().unwrap();
                let fields: BTreeSet<_> = fields.keys().cloned().collect();
                let (status, answer) = ask(method, path, json!({"none": 1}).to_string()).await;
                let taken = taken(&answer);
                assert!(status == 400 && fields.is_subset(&taken), "{operation}: {answer}");
                for other in taken.difference(&fields) {
                    let mut request = body["example"].clone();
                    request[other] = json!(1);
                    let (status, answer) = ask(method, path, request.to_string()).await;
                    let named = text(&answer["error"]["message"]).starts_with(other);
                    assert!(status == 400 && named, "{operation} takes {other}: {answer}");
                }
            }
        }
    }

    /// Checks that the answer matches the document and has no other fields.
    pub fn check_answer(&mut self, operation: &str, status: u16, answer: &Value) {
        let responses = &self.operation(operation)["responses"];
        let response = responses.get(status.to_string()).unwrap_or(&responses["default"]);
        let content = self.resolved(response).1["content"].as_object();
        if let Some(schema) = content.map(|content| content.values().next().unwrap()["schema"].clone()) {
            self.check(operation, &schema, answer);
        }
        if status < 300 {
            self.answered.insert(operation.to_owned());
        }
    }

    /// Operations and fields that were in no checked answer.
    pub fn unseen(&self) -> Vec<String> {
        let operations = self.operations();
        operations.difference(&self.answered).chain(self.declared.difference(&self.seen)).cloned().collect()
    }

    fn operation(&self, name: &str) -> &Value {
        let (method, path) = name.split_once(' ').unwrap();
        let operation = &self.json["paths"][path][method.to_lowercase()];
        assert!(!operation.is_null(), "{name} is not described");
        operation
    }

    /// Resolves a reference. Returns also its name.
    fn resolved<'a>(&'a self, value: &'a Value) -> (Option<&'a str>, &'a Value) {
        let Some(reference) = value["$ref"].as_str() else { return (None, value) };
        let (kind, name) = reference.strip_prefix(COMPONENTS).unwrap().split_once('/').unwrap();
        let found = &self.json["components"][kind][name];
        assert!(!found.is_null(), "{reference}");
        (Some(name), found)
    }

    fn check(&mut self, at: &str, schema: &Value, value: &Value) {
        if let Some(choices) = schema["anyOf"].as_array() {
            let choice = choices.iter().find(|choice| (choice["type"] == "null") == value.is_null());
            return self.check(at, choice.unwrap(), value);
        }
        let (name, schema) = self.resolved(schema);
        let (at, schema) = (name.unwrap_or(at).to_owned(), schema.clone());
        if schema["type"].is_null() {
            // Any bytes.
            return;
        }
        let types = match &schema["type"] {
            Value::Array(types) => types.iter().map(text).collect(),
            of => vec![text(of)],
        };
        assert!(types.iter().any(|of| of == type_of(value)), "{at} is {value}, not {types:?}");
        let allowed = schema["enum"].as_array();
        assert!(allowed.is_none_or(|allowed| allowed.contains(value)), "{at} is {value}");
        for item in value.as_array().into_iter().flatten() {
            self.check(&at, &schema["items"], item);
        }
        if let (Some(fields), Some(values)) = (schema["properties"].as_object(), value.as_object()) {
            let required = schema["required"].as_array().into_iter().flatten().map(text);
            let missing: Vec<_> = required.filter(|field| !values.contains_key(field)).collect();
            assert!(missing.is_empty(), "{at} has no {missing:?}: {value}");
            self.declared.extend(fields.keys().map(|field| format!("{at}.{field}")));
            for (field, value) in values {
                let described = fields.get(field).unwrap_or_else(|| panic!("{at}.{field} is not described"));
                let place = format!("{at}.{field}");
                self.check(&place, described, value);
                if !value.is_null() {
                    self.seen.insert(place);
                }
            }
        }
    }
}

/// All operations of a router. Only axum's `Debug` output contains them.
pub fn operations<S>(router: &Router<S>) -> BTreeSet<String> {
    let shown = format!("{router:?}");
    let shown = shown.split("fallback_router:").next().unwrap();
    let (mut methods, mut paths) = (BTreeMap::new(), BTreeMap::new());
    for part in shown.split("RouteId(").skip(1) {
        let (id, rest) = part.split_once("): ").unwrap();
        if let Some(path) = rest.strip_prefix('"') {
            paths.insert(id, path.split('"').next().unwrap());
        } else {
            let allowed = rest.split_once("allow_header: Bytes(b\"").unwrap().1;
            methods.insert(id, allowed.split('"').next().unwrap());
        }
    }
    let each = paths.iter().flat_map(|(id, path)| methods[id].split(',').map(move |method| (method, path)));
    each.filter(|(method, _)| *method != "HEAD").map(|(method, path)| format!("{method} {path}")).collect()
}

/// Operations of the routes that all roles have.
pub fn common_operations() -> BTreeSet<String> {
    operations(&routes::common())
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// The known fields, from serde's error about an unknown one.
fn taken(refusal: &Value) -> BTreeSet<String> {
    let message = text(&refusal["error"]["message"]);
    let expected = message.split_once("expected").map_or("", |(_, expected)| expected);
    expected.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}
