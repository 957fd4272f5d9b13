//! The next certificates of the members. Only keys and signatures are random.
//!
//! A new CA takes three steps, and all members confirm each: trust both, show a certificate of the new one, drop the old.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use quartet_client::security::{CA, CERTIFICATE, KEY, MODE, Mode, PUBLIC_CERTIFICATE, PUBLIC_KEY};
use quartet_crds::{common::Tls, conditions::Reason};
use quartet_security::{
    certificate::{self, Error, Facts, Pair},
    check_pair,
};

use super::{
    Files, Secured, Seen,
    files::PUBLIC_CA,
    mode::{self, Modes},
};
use crate::{
    children::{
        hash,
        secrets::{secret, text},
    },
    names,
};

const fn days(count: i64) -> SignedDuration {
    SignedDuration::from_hours(24 * count)
}

/// Long, because members must work without the operator.
const LIFETIME: SignedDuration = days(365);
const RENEW_BEFORE: SignedDuration = days(120);
const CA_LIFETIME: SignedDuration = days(3650);
/// Longer than [`LIFETIME`], so that no certificate outlives its CA.
const CA_RENEW_BEFORE: SignedDuration = days(400);
/// The time that clients get to learn a new CA: if the old one expires, and if its key was deleted.
const NOTICE: SignedDuration = days(30);
const SHORT_NOTICE: SignedDuration = SignedDuration::from_mins(2);
const PEM_BYTES_MAX: usize = 64 << 10;

/// In the members' Secret, and in that of the CA.
const PREVIOUS_MODE: &str = "previous-mode";
const SIGNS_FROM: &str = "signs-from";

#[derive(Default)]
pub(super) struct Next {
    pub(super) files: Files,
    /// The Secret with the key of the CA.
    pub(super) authority: Option<Secret>,
    /// What is still to be done.
    pub(super) waiting: Option<String>,
}

struct Authority {
    pair: Pair,
    facts: Facts,
    signs_from: Timestamp,
}

impl Authority {
    fn read(files: &Files) -> Option<Self> {
        let (pair, facts) = read_pair(files)?;
        Some(Self { pair, facts, signs_from: files.get(SIGNS_FROM)?.parse().ok()? })
    }
}

fn read_pair(files: &Files) -> Option<(Pair, Facts)> {
    let (certificate, key) = (files.get(CERTIFICATE)?, files.get(KEY)?);
    check_pair(certificate, key).ok()?;
    Some((Pair { certificate: certificate.to_owned(), key: key.to_owned() }, certificate::read(certificate)?))
}

pub(super) fn next(
    secured: &Secured<'_>,
    seen: &Seen,
    names: &BTreeSet<String>,
    now: Timestamp,
) -> Result<Next, Error> {
    let (parent, wanted) = (&secured.parent, mode::wanted(secured.tls));
    let stored = seen.own.get(&names::ca_key(&parent.name));
    let of_authority = stored.map_or_default(Files::of);
    let live = secured.live();
    let before = modes(live.as_ref(), &of_authority, wanted);
    let live = live.unwrap_or_default();
    let authority = Authority::read(&of_authority);
    let after = before.towards(wanted, seen.is_confirmed());
    let after = if authority.is_none() && before.now == Mode::Off { before } else { after };
    let mut next = Next::default();
    if after.now == Mode::Off && wanted == Mode::Off {
        return Ok(next);
    }
    let (pair, signs_from) = match &authority {
        Some(it) if it.facts.expires.duration_since(now) > CA_RENEW_BEFORE => {
            (it.pair.clone(), it.signs_from)
        }
        expiring => {
            let name = format!("Quartet CA {}", hash([&parent.uid, &now.to_string()]));
            let notice = if expiring.is_some() { NOTICE } else { SHORT_NOTICE };
            (Pair::authority(&name, now, CA_LIFETIME)?, now + notice)
        }
    };
    let values = [
        (CERTIFICATE, pair.certificate.as_str()),
        (KEY, &pair.key),
        (SIGNS_FROM, &signs_from.to_string()),
        (MODE, after.now.as_str()),
    ];
    let values = values.map(|(name, value)| (name.to_owned(), text(value))).into();
    next.authority = Some(secret(parent, names::ca_key(&parent.name), values, stored));
    next.files.set(MODE, after.now.as_str());
    next.files.set(PREVIOUS_MODE, after.previous.as_str());
    next.files.copy(&live, &[CA, CERTIFICATE, KEY]);
    next.files.copy(&public(secured.tls, seen).unwrap_or(live), &[PUBLIC_CERTIFICATE, PUBLIC_KEY, PUBLIC_CA]);
    next.waiting = match authority.filter(|it| it.pair == pair) {
        Some(authority) => renew(&mut next.files, &authority, names, seen.is_confirmed(), now)?,
        None => Some("Creating a CA.".to_owned()),
    };
    if after.now != wanted {
        let direction = if wanted == Mode::Off { "off" } else { "on" };
        next.waiting = Some(format!("Turning TLS {direction}: the mode is \"{}\".", after.now.as_str()));
    }
    Ok(next)
}

/// New members start in the wanted mode. The Secret of the CA has a copy, in case theirs is deleted between two steps.
fn modes(live: Option<&Files>, of_authority: &Files, wanted: Mode) -> Modes {
    let between = Some(of_authority.mode()).filter(|mode| matches!(mode, Mode::Accept | Mode::Connect));
    // Without `MODE`, their Secret is from before TLS existed, or it was emptied.
    let is_intact = |live: &&Files| live.get(MODE).is_some() || of_authority.mode() == Mode::Off;
    let now = live.filter(is_intact).and_then(Files::known_mode).or(between).unwrap_or(wanted);
    let previous = live.and_then(|live| live.get(PREVIOUS_MODE)?.parse().ok());
    Modes { now, previous: previous.unwrap_or(now) }
}

/// Takes the next step, and returns what is left.
fn renew(
    files: &mut Files,
    authority: &Authority,
    names: &BTreeSet<String>,
    confirmed: bool,
    now: Timestamp,
) -> Result<Option<String>, Error> {
    let (ca, trusted) = (&authority.pair.certificate, files.get(CA).unwrap_or_default().to_owned());
    let is_trusted = trusted.contains(ca);
    if !is_trusted {
        files.set(CA, format!("{trusted}{ca}"));
    }
    let own = read_pair(files).map(|(_, facts)| facts).filter(|own| own.names == *names && own.expires > now);
    let is_old = own.as_ref().is_some_and(|own| own.issuer != authority.facts.subject);
    let is_due = own.is_none_or(|own| !is_old && own.expires.duration_since(now) < RENEW_BEFORE);
    if is_due || (is_old && is_trusted && confirmed && now >= authority.signs_from) {
        let pair = authority.pair.issue(names, now, LIFETIME)?;
        files.set(CERTIFICATE, pair.certificate);
        files.set(KEY, pair.key);
    } else if is_old {
        let from = authority.signs_from;
        let is_soon = from.duration_since(now) <= SHORT_NOTICE;
        return Ok(
            is_soon.then(|| format!("Replacing the CA: clients can read the new one until {from:.0}."))
        );
    } else if confirmed {
        files.set(CA, ca);
    }
    Ok(None)
}

/// The files from the Secret `tls.secretName`, or why they cannot be used.
pub(super) fn public(spec: &Tls, seen: &Seen) -> Result<Files, (Reason, String)> {
    let mut files = Files::default();
    let Some(name) = &spec.secret_name else { return Ok(files) };
    let missing = || (Reason::SecretNotFound, format!("Secret \"{name}\" not found in this namespace"));
    let given = Files::of(seen.named.get(name).ok_or_else(missing)?);
    let invalid = |why: &str| (Reason::SecretInvalid, format!("Secret \"{name}\": {why}"));
    for (key, file) in [(CERTIFICATE, PUBLIC_CERTIFICATE), (KEY, PUBLIC_KEY), (CA, PUBLIC_CA)] {
        match given.get(key) {
            Some(pem) if pem.len() > PEM_BYTES_MAX => {
                return Err(invalid(&format!("{key} has more than 64 KiB")));
            }
            Some(pem) => files.set(file, format!("{}\n", pem.trim().replace("\r\n", "\n"))),
            None if key == CA => {}
            None => {
                return Err((
                    Reason::SecretNotFound,
                    format!("Secret \"{name}\" has no text in the key \"{key}\""),
                ));
            }
        }
    }
    let pem = |file| files.get(file).unwrap_or_default();
    check_pair(pem(PUBLIC_CERTIFICATE), pem(PUBLIC_KEY)).map_err(|why| invalid(&why))?;
    // It is published.
    if files.get(PUBLIC_CA).is_some_and(|ca| certificate::read(ca).is_none() || ca.contains("PRIVATE KEY")) {
        return Err(invalid("ca.crt must contain only certificates in PEM format"));
    }
    Ok(files)
}
