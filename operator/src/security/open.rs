//! Whether a resource is *open*, which means that its clients need no token.
//!
//! Closing a resource locks out the clients that have no token yet. So an open one stays open until its spec has
//! `auth`, and is `Degraded` until then. A new resource is closed unless its spec has `auth.open: true`.

use quartet_crds::{
    common::DEFAULT_TOKEN,
    conditions::{Observation, Reason, Type},
};

use super::Secured;
use crate::{names, status::Conditions};

impl Secured<'_> {
    /// What the members' Secret says. Users delete it to rotate the admin token, so the status has a copy.
    pub(crate) fn is_open(&self) -> bool {
        let Some(auth) = &self.auth else { return false };
        self.live().and_then(|live| live.tokens()).map_or(auth.was_open, |tokens| tokens.open)
    }

    /// What the members' Secret should say. The databases have no route that takes a client's token.
    pub(super) fn should_be_open(&self) -> bool {
        let Some(auth) = &self.auth else { return true };
        match auth.spec {
            Some(spec) => spec.open,
            None => self.is_open(),
        }
    }
}

/// Gives `Degraded` the reason `Unauthenticated` if it has no other. The conditions have their findings already.
pub(crate) fn report_unauthenticated(secured: &Secured<'_>, conditions: &mut Conditions) {
    let is_chosen = secured.auth.as_ref().and_then(|auth| auth.spec).is_some_and(|spec| spec.open);
    if secured.is_open() && !is_chosen && conditions.has_reason(Type::Degraded, Reason::Healthy) {
        conditions.set(&unauthenticated(secured));
    }
}

fn unauthenticated(secured: &Secured<'_>) -> Observation {
    let message = format!(
        "Clients need no token, so everybody who reaches the Service can read and change the data. Give your clients \
         the token in the Secret \"{}\", and then set spec.auth.tokens to [{{name: {DEFAULT_TOKEN}}}]. To stay open, set \
         spec.auth.open to true.",
        names::token(&secured.parent.name, DEFAULT_TOKEN)
    );
    Observation::new(Type::Degraded, true, Reason::Unauthenticated, message)
}
