//! The tokens of HTTP clients.

use quartet_client::security::{TOKEN_RULE, Token, Tokens, is_token};
use quartet_crds::{common::AuthToken, conditions::Reason};

use super::{Files, Secured, Seen};
use crate::{
    children::secrets::{generated, secret, text},
    console::access::USER,
    names,
    plan::{Child, Deletion, Grounds, ObjectKind, Plan},
    reconcile::{Fault, Inputs},
    spec::{faults::fault, secrets::value},
};

const KEY: &str = "token";

pub(super) fn wanted<'a>(secured: &Secured<'a>) -> &'a [AuthToken] {
    secured.auth.map_or(&[], |auth| &auth.tokens)
}

pub(super) fn faults(secured: &Secured<'_>, seen: &Seen) -> Vec<Fault> {
    let each = wanted(secured).iter().enumerate().filter_map(|(index, token)| {
        if token.name == USER {
            let why = format!("\"{USER}\" is reserved for the console");
            return Some(fault(format!("spec.auth.tokens[{index}].name"), Reason::SpecInvalid, why));
        }
        let (reason, why) = named(token, seen)?.err()?;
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
    Some(quartet_input::text::unmarked(token).trim()).filter(|token| is_token(token)).map(str::to_owned)
}

/// Returns the members' tokens, and adds the generated Secrets. If a Secret has become invalid, its last token stays.
pub(super) fn next<Call>(
    plan: &mut Plan<Call>,
    secured: &Secured<'_>,
    seen: &Seen,
    inputs: &Inputs,
) -> Tokens {
    let (parent, in_use) = (&secured.parent, secured.live().unwrap_or_default().tokens().tokens);
    let (mut tokens, mut kept) = (Vec::new(), vec![names::ca_key(&parent.name)]);
    for wanted in wanted(secured) {
        let before = || Some(in_use.iter().find(|token| token.name == wanted.name)?.token.clone());
        let token = if let Some(named) = named(wanted, seen) {
            kept.extend(wanted.secret_ref.iter().map(|it| it.name.clone()));
            named.ok().or_else(before)
        } else {
            let name = names::token(&parent.name, &wanted.name);
            let live = seen.own.get(&name);
            // Members get it only when it is stored. If the name is taken, it would be new each time.
            let stored = live.and_then(|live| Files::of(live).get(KEY).and_then(checked).or_else(before));
            let token = stored.clone().unwrap_or_else(|| generated(&inputs.secret, &name));
            plan.apply.push(Child::new(secret(
                parent,
                name.clone(),
                [(KEY.to_owned(), text(&token))].into(),
                live,
            )));
            kept.push(name);
            stored
        };
        tokens.extend(token.map(|token| Token {
            name: wanted.name.clone(),
            token,
            read_only: wanted.read_only,
        }));
    }
    let obsolete = seen.own.iter().filter(|(name, _)| !kept.contains(name));
    plan.delete.extend(
        obsolete.filter_map(|(_, it)| Deletion::new(ObjectKind::Secret, &it.metadata, Grounds::Obsolete)),
    );
    let console = inputs.settings.console(secured.console, parent).filter(|_| secured.auth.is_some());
    tokens.extend(console.map(|user| Token {
        name: USER.to_owned(),
        token: user.password,
        read_only: !user.write,
    }));
    Tokens { open: secured.auth.is_none(), tokens }
}
