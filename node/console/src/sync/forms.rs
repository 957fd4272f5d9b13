//! A form for each operation of a SyncCluster. The page's script sends the request, and shows it as a curl command.

use std::time::Duration;

use axum::http::Method;
use maud::{Html, html};
use quartet_client::Credentials;
use quartet_client::lock::WAIT_MS_MAX;
use quartet_input::text::in_url;

use crate::api::Failure;
use crate::fleet::{Detail, Members, Resource};
use crate::page::Frame;

/// How long a member may take for a request, besides its wait.
const TIMEOUT: Duration = Duration::from_secs(30);

struct Operation {
    title: &'static str,
    method: &'static str,
    /// `{field}` is replaced by the field's value.
    path: &'static str,
    fields: &'static [Field],
    /// Asked before a request that deletes something. `{field}` is replaced here, too.
    question: Option<&'static str>,
}

impl Operation {
    const fn asks(self, question: &'static str) -> Self {
        Self { question: Some(question), ..self }
    }
}

struct Field {
    name: &'static str,
    label: &'static str,
    kind: Type,
    value: &'static str,
    is_required: bool,
}

impl Field {
    const fn required(self, is_required: bool) -> Self {
        Self { is_required, ..self }
    }
}

enum Type {
    Text,
    /// Omitted if empty.
    Number,
    Choice(&'static [&'static str]),
}

const fn text(name: &'static str, label: &'static str, value: &'static str) -> Field {
    Field { name, label, kind: Type::Text, value, is_required: true }
}

const fn number(name: &'static str, label: &'static str, value: &'static str) -> Field {
    Field { name, label, kind: Type::Number, value, is_required: false }
}

/// A click on an unchanged form must not touch a lock, queue or key of an application.
const EXAMPLE: &str = "console-example";
const RESOURCE: Field = text("resource", "Resource", EXAMPLE);
const OWNER: Field = text("owner", "Owner", EXAMPLE);
const TOKEN: Field = number("fencing_token", "Fencing token", "");
const TTL: Field = number("ttl_ms", "Expires after (ms)", "30000");
const WAIT: Field = number("wait_ms", "Wait (ms)", "");
const QUEUE: Field = text("queue", "Queue", EXAMPLE);
const BODY: Field = text("body", "Text", "hello").required(false);
const MAX: Field = number("max", "Maximum number", "1");
const VISIBILITY: Field = number("visibility_timeout_ms", "New timeout (ms)", "15000");
const MESSAGE: Field = text("msg_id", "Message", "");
const RECEIPT: Field = text("receipt", "Receipt", "");
const KEY: Field = text("key", "Key", EXAMPLE);
const VALUE: Field = text("value", "Value", "hello").required(false);
const MODE: Field = Field {
    name: "mode",
    label: "Mode",
    kind: Type::Choice(&["exclusive", "shared"]),
    value: "exclusive",
    is_required: true,
};

const fn operation(
    title: &'static str,
    method: &'static str,
    path: &'static str,
    fields: &'static [Field],
) -> Operation {
    Operation { title, method, path, fields, question: None }
}

const LOCKS: [Operation; 5] = [
    operation("Acquire", "POST", "lock/acquire", &[RESOURCE, OWNER, MODE, TTL, WAIT]),
    operation("Renew", "POST", "lock/renew", &[RESOURCE, OWNER, TOKEN.required(true), TTL]),
    operation("Release", "POST", "lock/release", &[RESOURCE, OWNER, TOKEN]),
    operation("Show", "GET", "lock", &[RESOURCE]),
    operation("Release all locks of an owner", "DELETE", "lock/owner/{owner}", &[OWNER])
        .asks("Release all locks of {owner}?"),
];

const QUEUES: [Operation; 8] = [
    operation("Publish", "POST", "queue/publish", &[QUEUE, BODY, number("delay_ms", "Delay (ms)", "")]),
    operation("Consume", "POST", "queue/consume", &[QUEUE, MAX, number("wait_ms", "Wait (ms)", "")]),
    operation("Acknowledge", "POST", "queue/ack", &[QUEUE, MESSAGE, RECEIPT]),
    operation("Return", "POST", "queue/nack", &[QUEUE, MESSAGE, RECEIPT]),
    operation("Extend", "POST", "queue/extend", &[QUEUE, MESSAGE, RECEIPT, VISIBILITY]),
    operation("Peek", "GET", "queue/peek", &[QUEUE]),
    operation("Show", "GET", "queue", &[QUEUE]),
    operation("Delete", "DELETE", "queue", &[QUEUE]).asks("Delete the queue {queue} with all its messages?"),
];

const CACHE: [Operation; 3] = [
    operation("Put", "POST", "cache/put", &[KEY, VALUE, number("ttl_ms", "Expires after (ms)", "")]),
    operation("Get", "GET", "cache/get", &[KEY]),
    operation("Delete", "POST", "cache/delete", &[KEY]).asks("Delete the value of {key}?"),
];

/// How long to wait for the answer to a request with this body.
pub(super) fn timeout(body: &[u8]) -> Duration {
    let request: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    TIMEOUT + Duration::from_millis(request["wait_ms"].as_u64().unwrap_or(0).min(WAIT_MS_MAX))
}

/// The path for a member, if a form can send this request. `path` is decoded, so a name in it is encoded again.
pub(super) fn encoded_path(method: &Method, path: &str) -> Result<String, Failure> {
    let encoded = |operation: &Operation| match operation.path.split_once('{') {
        Some((before, _)) => {
            // A URL cannot have these as a segment, and no member accepts them as a name.
            let name = path.strip_prefix(before).filter(|name| !matches!(*name, "" | "." | ".."))?;
            Some(format!("{before}{}", in_url(name)))
        }
        None => (operation.path == path).then(|| path.to_owned()),
    };
    let operations = LOCKS.iter().chain(&QUEUES).chain(&CACHE);
    let found = operations.filter(|operation| operation.method == method.as_str()).find_map(encoded);
    found.ok_or_else(|| Failure::NotFound(format!("Unknown operation {method} /{path}.")))
}

pub(crate) fn frame(resource: &Resource) -> Frame {
    let Detail::SyncCluster(members) = &resource.detail else { return Frame::new("") };
    let group = |title: &str, operations: &[Operation]| {
        html! {
            div.group {
                h3 { (title) }
                @for (at, operation) in operations.iter().enumerate() {
                    details name={ "try-" (title) } open[at == 0] {
                        summary { (operation.title) }
                        (form(operation, resource, members))
                    }
                }
            }
        }
    };
    let forms = html! {
        section.try {
            h2 { "Try it" }
            @if let Some(help) = curl_help(resource, &members.credentials) { p.quiet #curl-help { (help) } }
            div.groups { (group("Locks", &LOCKS)) (group("Queues", &QUEUES)) (group("Cache", &CACHE)) }
        }
    };
    Frame { forms, ..Frame::new("Search locks and queues") }
}

fn form(operation: &Operation, resource: &Resource, members: &Members) -> Html {
    let Operation { title, method, path, fields, question } = operation;
    html! {
        form.request data-method=(method) data-api={ "/api" (resource.path()) "/" (path) } data-curl={ (members.clients) "/" (path) }
            data-curl-options=(curl_options(&members.credentials)) data-confirm=[question] {
            div.fields { @for field in *fields { (input(field)) } }
            button { (title) }
            pre.curl title="The same request with curl" {}
            output {}
        }
    }
}

/// The page never shows the value of a token.
fn curl_options(Credentials { ca, token }: &Credentials) -> String {
    let ca = if ca.is_some() { " --cacert ca.crt" } else { "" };
    let token = if token.is_some() { r#" -H "Authorization: Bearer $TOKEN""# } else { "" };
    format!("{ca}{token}")
}

fn curl_help(resource: &Resource, Credentials { ca, token }: &Credentials) -> Option<Html> {
    token.as_ref()?;
    Some(html! {
        "Run the curl commands in a pod. Set " code { "TOKEN" } " to the key " code { "token" }
        " of a Secret such as " code { (resource.name) "-token-app" }
        @if ca.is_some() { ", and save its key " code { "ca.crt" } " as a file with that name" } "."
    })
}

fn input(Field { name, label, kind, value, is_required }: &Field) -> Html {
    html! {
        label {
            (label)
            @match kind {
                Type::Text => input name=(name) value=(value) required[*is_required] autocomplete="off" autocapitalize="off" spellcheck="false";,
                Type::Number => input name=(name) value=(value) required[*is_required] inputmode="numeric" pattern="[0-9]*" data-number
                    title="A whole number" autocomplete="off";,
                Type::Choice(choices) => select name=(name) { @for choice in *choices { option { (choice) } } },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_console_waits_longer_than_the_request() {
        assert!(timeout(br#"{"wait_ms": 120000}"#) > Duration::from_mins(2));
        assert!(timeout(br#"{"wait_ms": 18446744073709551615}"#) < Duration::from_hours(1));
        assert_eq!(timeout(b""), TIMEOUT);
    }

    #[test]
    fn only_requests_of_forms_are_forwarded() {
        for (method, path, expected) in [
            (Method::POST, "lock/acquire", true),
            (Method::DELETE, "lock/owner/me", true),
            (Method::DELETE, "lock/owner/", false),
            (Method::DELETE, "lock/owner/..", false),
            (Method::GET, "lock/acquire", false),
            (Method::GET, "metrics", false),
            (Method::GET, "../metrics", false),
        ] {
            assert_eq!(encoded_path(&method, path).is_ok(), expected, "{method} {path}");
        }
    }
}
