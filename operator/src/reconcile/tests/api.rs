//! An API server in memory that can fail at any request. It has only the features that the control loop uses.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use http::{Method, Request, Response, StatusCode};
use json_patch::merge;
use kube::{Client, client::Body};
use serde_json::{Value, json};

use crate::fixture::disk;

const MEMBER: &str = "/api/v1/namespaces/default/configmaps/member";

/// What happens to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The client crashes before it is sent.
    Before,
    /// It is executed, and the client crashes before it gets the response.
    After,
    /// It is rejected.
    Status(u16),
}

/// How somebody else changes an object.
#[derive(Clone, Debug)]
pub(crate) enum Interference {
    /// Unless the object exists.
    Create(Value),
    Delete,
    /// Replaces the object with another one of the same name.
    Replace(Value),
}

#[derive(Default)]
pub(crate) struct State {
    objects: BTreeMap<String, Value>,
    version: u64,
    pub(crate) requests: usize,
    /// All requests that may change something. `writes` contains those that did.
    pub(crate) attempts: Vec<String>,
    writes: Vec<String>,
    /// The number of the request that will fail, and how.
    pub(crate) fault: Option<(usize, Fault)>,
    /// Operations that the member has executed, in order. A repetition of the last one is not added.
    operations: Vec<Value>,
    pub(crate) unrecorded: Vec<Value>,
    /// Writes with this text in `PATH JSON` are rejected with this response.
    rejected: Option<(String, (u16, Value))>,
    /// How a webhook changes an object: its path, the field and the value.
    pub(crate) webhook: Option<(String, &'static str, Value)>,
    /// What somebody else does right before a request.
    pub(crate) interference: Option<(usize, String, Interference)>,
}

#[derive(Clone, Default)]
pub(crate) struct Api {
    state: Arc<Mutex<State>>,
}

impl Api {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn client(&self) -> Client {
        let api = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let api = api.clone();
            async move {
                // Another task may run between any two requests.
                tokio::task::yield_now().await;
                api.answer(request).await
            }
        });
        Client::new(service, "default")
    }

    /// Another API server with the same objects.
    pub(crate) fn fork(&self) -> Self {
        let state = self.state();
        let copy = State { objects: state.objects.clone(), version: state.version, ..State::default() };
        Self { state: Arc::new(Mutex::new(copy)) }
    }

    pub(crate) fn put(&self, path: &str, mut object: Value) {
        let mut state = self.state();
        state.stamp(&mut object);
        state.objects.insert(path.to_owned(), object);
    }

    pub(crate) fn get(&self, path: &str) -> Option<Value> {
        self.state().objects.get(path).cloned()
    }

    pub(crate) fn remove(&self, path: &str) {
        self.state().objects.remove(path);
    }

    pub(crate) fn paths(&self, part: &str) -> Vec<String> {
        self.state().objects.keys().filter(|path| path.contains(part)).cloned().collect()
    }

    /// Somebody else edits an object.
    pub(crate) fn edit(&self, path: &str, edit: impl FnOnce(&mut Value)) {
        let mut state = self.state();
        let mut object = state.objects.get(path).cloned().unwrap();
        edit(&mut object);
        state.version += 1;
        object["metadata"]["resourceVersion"] = json!(state.version.to_string());
        state.objects.insert(path.to_owned(), object);
    }

    /// Somebody else changes an object right before a request.
    pub(crate) fn before_request(&self, request: usize, path: &str, interference: Interference) {
        let mut state = self.state();
        state.interference = Some((state.requests + request, path.to_owned(), interference));
    }

    /// Rejects every object that contains `part`, because `field` is invalid.
    pub(crate) fn refuse(&self, part: &str, field: &str) {
        self.state().rejected = Some((part.to_owned(), (422, invalid(field))));
    }

    /// A webhook denies every object that contains `part`.
    pub(crate) fn deny(&self, part: &str) {
        let answer = status(403, "admission webhook denied the request");
        self.state().rejected = Some((part.to_owned(), (403, answer)));
    }

    /// A webhook does not answer for objects that contain `part`.
    pub(crate) fn break_webhook(&self, part: &str) {
        self.state().rejected = Some((part.to_owned(), (500, status(500, "failed calling webhook"))));
    }

    pub(crate) fn fail(&self, request: usize, fault: Fault) {
        let mut state = self.state();
        state.fault = Some((state.requests + request, fault));
    }

    pub(crate) fn take_writes(&self) -> Vec<String> {
        std::mem::take(&mut self.state().writes)
    }

    pub(crate) fn operations(&self) -> Vec<Value> {
        self.state().operations.clone()
    }

    async fn answer(&self, request: Request<Body>) -> Result<Response<Body>, std::io::Error> {
        let (head, body) = request.into_parts();
        let body = body.collect_bytes().await.unwrap();
        let body: Value = if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).unwrap() };
        let kind = head.headers.get("content-type").map(|kind| kind.to_str().unwrap().to_owned());
        let mut state = self.state();
        state.requests += 1;
        let number = state.requests;
        if let Some((_, path, interference)) = state.interference.take_if(|(at, ..)| *at == number) {
            state.interfere(path, interference);
        }
        let fault = state.fault.take_if(|(at, _)| *at == number).map(|(_, fault)| fault);
        match fault {
            Some(Fault::Before) => return Err(std::io::Error::other("crashed before the request")),
            Some(Fault::Status(code)) => return Ok(respond(code, &status(code, "injected"))),
            Some(Fault::After) | None => {}
        }
        let (code, answer) =
            state.handle(&head.method, head.uri.path(), head.uri.query(), kind.as_deref(), &body);
        if fault == Some(Fault::After) {
            return Err(std::io::Error::other("crashed before the answer"));
        }
        Ok(respond(code, &answer))
    }
}

impl State {
    fn interfere(&mut self, path: String, interference: Interference) {
        let mut object = match interference {
            Interference::Create(_) if self.objects.contains_key(&path) => return,
            Interference::Create(object) | Interference::Replace(object) => object,
            Interference::Delete => return drop(self.objects.remove(&path)),
        };
        self.stamp(&mut object);
        self.objects.insert(path, object);
    }

    fn handle(
        &mut self,
        method: &Method,
        path: &str,
        query: Option<&str>,
        kind: Option<&str>,
        body: &Value,
    ) -> (u16, Value) {
        if *method == Method::GET {
            return self.carry_out(method, path, query, kind, body);
        }
        // A request changes only the object that it names, or the member.
        let name = body["metadata"]["name"].as_str().unwrap_or_default();
        let paths =
            [path.trim_end_matches("/status").to_owned(), format!("{path}/{name}"), MEMBER.to_owned()];
        let (before, version) = (paths.map(|path| (self.objects.get(&path).cloned(), path)), self.version);
        let answer = self.carry_out(method, path, query, kind, body);
        if query.is_some_and(|query| query.contains("dryRun=All")) {
            self.version = version;
            for (object, path) in before {
                self.objects.remove(&path);
                self.objects.extend(object.map(|object| (path, object)));
            }
        } else {
            let request = format!("{method} {path}");
            if before.iter().any(|(object, path)| self.objects.get(path) != object.as_ref()) {
                self.writes.push(request.clone());
            }
            self.attempts.push(request);
        }
        answer
    }

    fn carry_out(
        &mut self,
        method: &Method,
        path: &str,
        query: Option<&str>,
        kind: Option<&str>,
        body: &Value,
    ) -> (u16, Value) {
        let rejected = self.rejected.as_ref().filter(|(part, _)| {
            *method != Method::GET && !path.ends_with("/status") && format!("{path} {body}").contains(part)
        });
        if let Some((_, answer)) = rejected {
            return answer.clone();
        }
        let collection = path.rsplit('/').nth(1).is_some_and(|above| {
            path.contains(&format!("namespaces/{above}/")) && {
                path.split("/namespaces/").nth(1).is_some_and(|rest| rest.split('/').count() == 2)
            }
        });
        match (method.as_str(), collection) {
            ("GET", true) => (200, self.list(path, query.unwrap_or_default())),
            ("GET", false) => {
                self.objects.get(path).map_or_else(|| missing(path), |object| (200, object.clone()))
            }
            ("POST", true) => self.create(path, body),
            ("POST", false) => self.resize(path, body),
            ("PATCH", _) if kind == Some("application/apply-patch+yaml") => self.apply(path, body),
            ("PATCH", _) if kind == Some("application/merge-patch+json") => {
                self.merge(path.trim_end_matches("/status"), body)
            }
            ("DELETE", _) => self.delete(path, body),
            other => panic!("not simulated: {other:?} {path} {kind:?}"),
        }
    }

    fn stamp(&mut self, object: &mut Value) {
        self.version += 1;
        let version = self.version;
        let metadata = object["metadata"].as_object_mut().unwrap();
        metadata.entry("namespace").or_insert(json!("default"));
        metadata.entry("uid").or_insert(json!(format!("uid-{version}")));
        metadata.entry("generation").or_insert(json!(1));
        metadata.insert("resourceVersion".into(), json!(version.to_string()));
    }

    fn list(&self, path: &str, query: &str) -> Value {
        let [labels, fields] = ["labelSelector=", "fieldSelector="].map(|name| {
            let selector = query.split('&').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default();
            percent_encoding::percent_decode_str(selector).decode_utf8().unwrap()
        });
        let matches = |object: &Value| {
            let has_labels = labels.split(',').filter(|pair| !pair.is_empty()).all(|pair| {
                let (key, value) = pair.split_once('=').unwrap();
                object["metadata"]["labels"][key] == value
            });
            has_labels
                && fields.strip_prefix("regarding.uid=").is_none_or(|uid| object["regarding"]["uid"] == uid)
        };
        let prefix = format!("{path}/");
        let items: Vec<_> = self
            .objects
            .iter()
            .filter(|(at, object)| at.starts_with(&prefix) && matches(object))
            .map(|(_, object)| object.clone())
            .collect();
        json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": items})
    }

    fn create(&mut self, path: &str, body: &Value) -> (u16, Value) {
        let at = format!("{path}/{}", body["metadata"]["name"].as_str().unwrap());
        if self.objects.contains_key(&at) {
            return (409, status(409, "exists"));
        }
        let mut object = body.clone();
        self.stamp(&mut object);
        self.objects.insert(at, object.clone());
        (201, object)
    }

    fn apply(&mut self, path: &str, body: &Value) -> (u16, Value) {
        let Some(live) = self.objects.get(path) else { return (409, status(409, "uid mismatch")) };
        let mut live = live.clone();
        drop_owners(&mut live, body);
        self.merge_into(path, &live, body)
    }

    fn merge(&mut self, path: &str, body: &Value) -> (u16, Value) {
        let Some(live) = self.objects.get(path).cloned() else { return missing(path) };
        let version = body["metadata"].get("resourceVersion");
        if version.is_some_and(|version| *version != live["metadata"]["resourceVersion"]) {
            return (409, status(409, "modified"));
        }
        self.merge_into(path, &live, body)
    }

    /// A UID that differs from the live object's is an invalid change of an immutable field, not a conflict.
    fn merge_into(&mut self, path: &str, live: &Value, body: &Value) -> (u16, Value) {
        if body["metadata"].get("uid").is_some_and(|uid| *uid != live["metadata"]["uid"]) {
            return (422, invalid("metadata.uid"));
        }
        let mut object = live.clone();
        merge(&mut object, body);
        if path.contains("/persistentvolumeclaims/") && !disk::allows_change(live, &object) {
            return (422, invalid("spec.resources.requests.storage"));
        }
        if let Some((_, pointer, value)) = self.webhook.as_ref().filter(|(at, ..)| at == path) {
            *object.pointer_mut(pointer).unwrap() = value.clone();
        }
        if self.objects.get(path) != Some(&object) {
            self.stamp(&mut object);
            self.objects.insert(path.to_owned(), object.clone());
        }
        (200, object)
    }

    fn delete(&mut self, path: &str, body: &Value) -> (u16, Value) {
        let Some(live) = self.objects.get(path) else { return missing(path) };
        for precondition in ["uid", "resourceVersion"] {
            if body["preconditions"][precondition] != live["metadata"][precondition] {
                return (409, status(409, "precondition"));
            }
        }
        self.objects.remove(path);
        (200, json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}))
    }

    /// The member executes any command. The API server checks that the operation was recorded before.
    fn resize(&mut self, path: &str, body: &Value) -> (u16, Value) {
        let resource = path.trim_start_matches("/member");
        let recorded = self.objects.get(resource).map(|object| object["status"]["operation"].clone());
        if recorded.as_ref().map(|operation| &operation["id"]) != Some(&body["id"]) {
            self.unrecorded.push(body.clone());
            return (409, status(409, "stale operation"));
        }
        if self.operations.last() != Some(body) {
            self.operations.push(body.clone());
        }
        let mut member = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "member"},
            "data": {"size": body["size"].to_string()}});
        self.stamp(&mut member);
        self.objects.insert(MEMBER.into(), member);
        (200, json!({}))
    }
}

/// An apply removes owner references that the operator has applied before and no longer contains.
fn drop_owners(live: &mut Value, body: &Value) {
    let entries = live["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    let applied = entries.iter().find(|entry| entry["operation"] == "Apply").cloned().unwrap_or_default();
    let applied = applied["fieldsV1"]["f:metadata"]["f:ownerReferences"].clone();
    let is_named = |owner: &Value| {
        body["metadata"]["ownerReferences"].as_array().is_some_and(|named| named.contains(owner))
    };
    if let Some(owners) = live["metadata"]["ownerReferences"].as_array_mut() {
        owners.retain(|owner| {
            is_named(owner) || applied.get(format!("k:{}", json!({"uid": owner["uid"]}))).is_none()
        });
    }
}

fn missing(path: &str) -> (u16, Value) {
    (404, status(404, path))
}

fn status(code: u16, message: &str) -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "code": code,
        "reason": "Injected", "message": message})
}

fn invalid(field: &str) -> Value {
    let mut answer = status(422, &format!("the object is invalid: {field}: not possible"));
    answer["details"] =
        json!({"causes": [{"reason": "FieldValueInvalid", "message": "not possible", "field": field}]});
    answer
}

fn respond(code: u16, body: &Value) -> Response<Body> {
    let mut response = Response::new(Body::from(body.to_string().into_bytes()));
    *response.status_mut() = StatusCode::from_u16(code).unwrap();
    response
}
