//! The tokens of HTTP, SQS and Redis clients, and their Secrets.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use quartet_client::security::{TOKEN_RULE, Token, Tokens, is_token};
use quartet_crds::{
    common::{Auth, AuthToken},
    conditions::Reason,
};
use quartet_input::text::{in_url, unmarked};

use super::{Files, Secured, Seen, urls_have_tls};
use crate::{
    children::secrets::{generated, secret, text},
    console::access::USER,
    names,
    plan::{Child, Deletion, Grounds, ObjectKind, Plan},
    reconcile::{Fault, Inputs},
    spec::{faults::fault, secrets::value},
};

const KEY: &str = "token";

pub(super) fn wanted(secured: &Secured<'_>) -> Vec<AuthToken> {
    secured.auth.as_ref().map_or_default(|auth| Auth::tokens_of(auth.spec))
}

/// The tokens that the members have now.
pub(super) fn in_use(secured: &Secured<'_>) -> Vec<Token> {
    secured.live().and_then(|live| live.tokens()).unwrap_or_default().tokens
}

/// The names of the Secrets that [`next`] adds.
pub(super) fn generated_secrets(secured: &Secured<'_>) -> Vec<String> {
    let generated = wanted(secured).into_iter().filter(|token| token.secret_ref.is_none());
    generated.map(|token| names::token(&secured.parent.name, &token.name)).collect()
}

pub(super) fn faults(secured: &Secured<'_>, seen: &Seen) -> Vec<Fault> {
    let each = wanted(secured).into_iter().enumerate().filter_map(|(index, token)| {
        if token.name == USER {
            let why = format!("\"{USER}\" is reserved for the console");
            return Some(fault(format!("spec.auth.tokens[{index}].name"), Reason::SpecInvalid, why));
        }
        let (reason, why) = named(&token, seen)?.err()?;
        Some(fault(format!("spec.auth.tokens[{index}].secretRef"), reason, why))
    });
    each.collect()
}

/// None if the token is generated.
fn named(token: &AuthToken, seen: &Seen) -> Option<Result<String, (Reason, String)>> {
    let from = token.secret_ref.as_ref()?;
    Some(value(&seen.named, &from.name, &from.key).and_then(|value| {
        let invalid = || (Reason::SecretInvalid, format!("Secret \"{}\": {TOKEN_RULE}", from.name));
        checked(&String::from_utf8_lossy(&value.0)).ok_or_else(invalid)
    }))
}

fn checked(token: &str) -> Option<String> {
    Some(unmarked(token).trim()).filter(|token| is_token(token)).map(str::to_owned)
}

/// Returns the members' tokens, and adds the generated Secrets. If a Secret has become invalid, its last token stays.
pub(super) fn next<Call>(
    plan: &mut Plan<Call>,
    secured: &Secured<'_>,
    seen: &Seen,
    inputs: &Inputs,
) -> Tokens {
    let parent = &secured.parent;
    let in_use = in_use(secured);
    let mut tokens = Vec::new();
    let mut kept = vec![names::ca_key(&parent.name)];

    for wanted in wanted(secured) {
        let before = || Some(in_use.iter().find(|token| token.name == wanted.name)?.token.clone());
        let token = if let Some(named) = named(&wanted, seen) {
            kept.extend(wanted.secret_ref.iter().map(|reference| reference.name.clone()));
            named.ok().or_else(before)
        } else {
            let name = names::token(&parent.name, &wanted.name);
            let live = seen.own.get(&name);
            // Members get it only when it is stored. If the name is taken, it would be new each time.
            let stored = live.and_then(|live| Files::of(live).get(KEY).and_then(checked).or_else(before));
            let token = stored.clone().unwrap_or_else(|| generated(&inputs.secret, &name));
            plan.apply.push(Child::new(secret(parent, name.clone(), connection(secured, &token), live)));
            kept.push(name);
            stored
        };
        tokens.extend(token.map(|token| Token { name: wanted.name, token, read_only: wanted.read_only }));
    }

    let obsolete = seen.own.iter().filter(|(name, _)| !kept.contains(name));
    plan.delete.extend(
        obsolete.filter_map(|(_, live)| Deletion::new(ObjectKind::Secret, &live.metadata, Grounds::Obsolete)),
    );

    // Open members ignore the token of a client, so clients can get theirs first.
    if secured.should_be_open() {
        return Tokens { open: true, tokens: Vec::new() };
    }
    if let Some(console) = inputs.settings.console(secured.console, parent) {
        tokens.push(Token { name: USER.to_owned(), token: console.password, read_only: !console.write });
    }
    Tokens { open: false, tokens }
}

/// Whether the members get a generated token only in a later round, when its Secret is stored.
pub(super) fn is_pending(secured: &Secured<'_>, next: &Tokens) -> bool {
    let is_missing = |wanted: &AuthToken| next.tokens.iter().all(|token| token.name != wanted.name);
    !next.open && wanted(secured).iter().any(|token| token.secret_ref.is_none() && is_missing(token))
}

/// All that a client with this token needs, apart from the CA.
fn connection(secured: &Secured<'_>, token: &str) -> BTreeMap<String, ByteString> {
    let Some((auth, members)) = secured.auth.as_ref().zip(secured.members.first()) else {
        return BTreeMap::new();
    };
    let host = format!("{}.{}.svc", secured.parent.name, secured.parent.namespace);
    let (http, redis) =
        if urls_have_tls(members, secured.tls) { ("https", "rediss") } else { ("http", "redis") };

    let mut values = vec![
        (KEY, token.to_owned()),
        ("port", auth.http_port.to_string()),
        ("uri", format!("{http}://{host}:{}", auth.http_port)),
    ];
    if let Some(port) = auth.redis_port {
        // Some clients send an empty name if the URL has no user.
        values.push(("redis-uri", format!("{redis}://default:{}@{host}:{port}", in_url(token))));
    }
    values.push(("host", host));
    values.into_iter().map(|(key, value)| (key.to_owned(), text(&value))).collect()
}
