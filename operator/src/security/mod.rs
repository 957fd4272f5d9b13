//! TLS and tokens of all kinds. The driver adds them to each kind's plan.
//!
//! Members get their files in the Secret `NAME-admin`, and apply changes while they run. That Secret is also the state:
//! the next step depends on what it contains, and on whether all members report its revision.

mod certificates;
mod files;
mod mode;
mod observe;
mod open;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::BTreeSet;

use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::Time};
use quartet_client::security::{CA, CERTIFICATE, MODE, Mode, PUBLIC_CERTIFICATE, REVISION, TOKENS};
use quartet_crds::{
    common::{Auth, Tls, TlsStatus},
    conditions::Reason,
};
use quartet_security::certificate;

pub use files::Files;
pub use observe::{Seen, observe};
pub(crate) use open::report_unauthenticated;

use crate::{
    children::{
        Parent, hash,
        secrets::{secret, text},
    },
    failure::{Class, Failure},
    members::Members,
    names,
    plan::{Child, Object, Plan, WAITING, list},
    reconcile::{Fault, Inputs},
    spec::faults::fault,
};

/// What a kind contributes.
pub struct Secured<'a> {
    pub parent: Parent,
    /// The members of each StatefulSet. There is at least one.
    pub members: Vec<&'a Members>,
    pub tls: &'a Tls,
    /// None for a kind whose clients have no tokens.
    pub auth: Option<ClientAuth<'a>>,
    pub console: quartet_console::fleet::Kind,
    /// For the certificate, besides the names of the Services.
    pub dns_names: Vec<String>,
    /// The names of the generated Secrets that get `ca.crt`.
    pub connection_secrets: Vec<String>,
}

/// What a kind contributes whose clients have tokens.
pub struct ClientAuth<'a> {
    pub(crate) spec: Option<&'a Auth>,
    /// `open` in the last status.
    pub(crate) was_open: bool,
    pub(crate) http_port: u16,
    pub(crate) redis_port: Option<u16>,
}

impl Secured<'_> {
    /// None if the members have no Secret yet.
    fn live(&self) -> Option<Files> {
        self.members.first()?.secret.as_ref().map(Files::of)
    }
}

/// The mode of the members now.
pub fn mode(members: &Members, spec: &Tls) -> Mode {
    members.secret.as_ref().map_or(mode::wanted(spec), |secret| Files::of(secret).mode())
}

/// Whether the URLs in Secrets name TLS. Until it is required, clients that do not know the CA keep working.
pub(crate) fn urls_have_tls(members: &Members, spec: &Tls) -> bool {
    spec.required && mode(members, spec) >= Mode::Connect
}

/// Changes with the members' files. None without TLS and tokens.
pub fn revision(members: &Members) -> Option<String> {
    Files::of(members.secret.as_ref()?).get(REVISION).map(str::to_owned)
}

pub fn status(members: &Members) -> Option<TlsStatus> {
    let files = members.secret.as_ref().map(Files::of).filter(|files| files.mode() > Mode::Off)?;
    let shown = files.get(PUBLIC_CERTIFICATE).or(files.get(CERTIFICATE)).and_then(certificate::read);
    Some(TlsStatus {
        mode: files.mode().as_str().to_owned(),
        ca: files.ca_for_clients(),
        expires_at: shown.map(|facts| Time(facts.expires)),
    })
}

pub fn faults(secured: &Secured<'_>, seen: &Seen) -> Vec<Fault> {
    let name = &secured.parent.name;
    let ours = [names::ca(name), names::ca_key(name)];
    let taken = secured.connection_secrets.iter().find(|secret| secured.tls.enabled && ours.contains(secret));
    let taken = taken.map(|secret| {
        fault(
            "spec.users",
            Reason::SpecInvalid,
            format!("tls needs the Secret \"{secret}\"; rename that user, or set tls.enabled to false"),
        )
    });
    let public = certificates::public(secured.tls, seen).err();
    let public = public.map(|(reason, why)| fault("spec.tls.secretName", reason, why));
    taken.into_iter().chain(public).chain(tokens::faults(secured, seen)).collect()
}

/// Adds the files of the members, and the Secrets for clients. A plan without children stays as it is.
pub fn complete<Call>(
    plan: &mut Plan<Call>,
    secured: &Secured<'_>,
    seen: &Seen,
    inputs: &Inputs,
) -> Result<(), Failure> {
    let (parent, live) = (&secured.parent, secured.live());
    if secured.tls.enabled || live.as_ref().is_some_and(|live| live.mode() > Mode::Off) {
        declare_tcp(plan);
    }
    let admin = names::admin(&parent.name);
    if planned(plan, &admin).is_none() {
        return Ok(());
    }
    let failed = |error| Failure::caused(Class::Transient, "create a certificate", error);
    let next = certificates::next(secured, seen, &dns_names(plan, secured), inputs.now).map_err(failed)?;
    // The CA is stored before it signs anything.
    plan.apply.extend(next.authority.map(Child::new));
    let tokens = tokens::next(plan, secured, seen, inputs);
    let mut files = next.files;
    if files.mode() > Mode::Off && files.get(CERTIFICATE).is_none() {
        plan.apply.retain(|child| !matches!(child.object, Object::Secret(_)) || child.name() != admin);
        return Ok(());
    }
    // Plain data can always be serialized.
    files.set(TOKENS, serde_json::to_string(&tokens).unwrap_or_default());
    files.set(MODE, files.mode().as_str());
    if files.mode() > Mode::Off || !tokens.open {
        files.set(REVISION, hash(files.iter().flat_map(|(name, text)| [name, text])));
    }
    let is_new = live.as_ref().and_then(|live| live.get(REVISION)) != files.get(REVISION);
    let is_applying = is_new || tokens::is_pending(secured, &tokens);
    report(
        plan,
        seen,
        next.waiting.or(is_applying.then(|| "Applying new certificates or tokens.".to_owned())),
    );
    publish_ca(plan, secured, &files);
    if let Some(admin) = planned(plan, &admin) {
        admin
            .data
            .get_or_insert_default()
            .extend(files.iter().map(|(name, value)| (name.to_owned(), text(value))));
    }
    Ok(())
}

/// Istio takes a port's protocol from its name unless it has an `appProtocol`, and would parse TLS as that protocol.
/// Not `tls`, because the same ports serve plain clients. Other ports get none: gateways refuse HTTP routes to `tcp`.
fn declare_tcp<Call>(plan: &mut Plan<Call>) {
    const PARSED: [&str; 3] = ["http", "redis", "mysql"];
    for child in &mut plan.apply {
        let Object::Service(service) = &mut child.object else { continue };
        for port in service.spec.iter_mut().flat_map(|spec| spec.ports.iter_mut().flatten()) {
            if port.name.as_ref().is_some_and(|name| PARSED.iter().any(|start| name.starts_with(start))) {
                port.app_protocol.get_or_insert_with(|| "tcp".to_owned());
            }
        }
    }
}

/// The resource is not Ready before all members have applied the last step.
fn report<Call>(plan: &mut Plan<Call>, seen: &Seen, step: Option<String>) {
    let behind = seen.behind.as_ref().filter(|behind| !behind.is_empty());
    let waiting =
        behind.map(|behind| format!("Waiting for {} to apply new certificates or tokens.", list(behind)));
    if let Some(message) = waiting.or(step) {
        if plan.reason == Reason::Settled {
            plan.reason = Reason::Securing;
            plan.set_message(message);
        }
        if plan.reason == Reason::Securing || plan.reason == Reason::Hibernated {
            plan.recheck_after = Some(WAITING);
        }
    }
}

fn publish_ca<Call>(plan: &mut Plan<Call>, secured: &Secured<'_>, files: &Files) {
    let (parent, ca) = (&secured.parent, files.ca_for_clients());
    let entry = ca.as_ref().map(|ca| (CA.to_owned(), text(ca)));
    let own = Child::new(secret(parent, names::ca(&parent.name), entry.iter().cloned().collect(), None));
    if ca.is_some() {
        plan.apply.push(own);
    } else if secured.live().is_some_and(|live| live.mode() > Mode::Off) {
        plan.unwanted.push(own);
    }
    for name in secured.connection_secrets.iter().chain(&tokens::generated_secrets(secured)) {
        if let Some(secret) = planned(plan, name) {
            secret.data.get_or_insert_default().extend(entry.clone());
        }
    }
}

/// The Secret of this name among the children.
pub fn planned<'a, Call>(plan: &'a mut Plan<Call>, name: &str) -> Option<&'a mut Secret> {
    plan.apply.iter_mut().find_map(|child| match &mut child.object {
        Object::Secret(secret) if secret.metadata.name.as_deref() == Some(name) => Some(&mut **secret),
        _ => None,
    })
}

/// All names of the plan's Services and of their pods, and those for `kubectl port-forward`.
fn dns_names<Call>(plan: &Plan<Call>, secured: &Secured<'_>) -> BTreeSet<String> {
    let mut all = BTreeSet::from(["localhost".to_owned(), "127.0.0.1".to_owned()]);
    all.extend(secured.dns_names.iter().cloned());
    for child in &plan.apply {
        let Object::Service(service) = &child.object else { continue };
        let is_headless =
            service.spec.as_ref().is_some_and(|spec| spec.cluster_ip.as_deref() == Some("None"));
        let name = format!("{}{}", if is_headless { "*." } else { "" }, child.name());
        let within = format!("{name}.{}", secured.parent.namespace);
        all.extend([format!("{within}.svc.cluster.local"), format!("{within}.svc"), within]);
        // A wildcard needs two labels after it.
        all.extend((!is_headless).then_some(name));
    }
    all
}
