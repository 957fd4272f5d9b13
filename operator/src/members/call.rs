//! Commands to members: how to reach the member, and what its errors mean.

use std::fmt::{self, Display, Formatter};

use quartet_client::admin::{AdminError, MemberClient};

use super::{Members, observe::member_client};
use crate::{
    failure::{Class, Failure},
    kube::Context,
    names,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call<Command> {
    pub ordinal: u16,
    pub command: Command,
}

impl<Command: Display> Display for Call<Command> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "member {}: {}", self.ordinal, self.command)
    }
}

impl<Command: Display> Call<Command> {
    pub fn member(&self, ctx: &Context, members: &Members) -> Result<MemberClient, Failure> {
        member_client(ctx, members, self.ordinal)
            .map_err(|why| Failure::new(Class::Transient, format!("{}: {why}", self.with_pod(members))))
    }

    /// The member rejected the command because its state is not the planned one. Retried soon.
    pub fn refused(&self, why: &str) -> Failure {
        Failure::new(Class::Conflict, format!("{self}: {why}"))
    }

    pub fn failed(&self, error: AdminError) -> Failure {
        let class = match &error {
            AdminError::Refused { status: 409, .. } => Class::Conflict,
            _ => Class::Transient,
        };
        Failure::caused(class, self.to_string(), error)
    }

    /// Like [`Self::failed`], but names the pod, because the status shows the failure.
    pub(crate) fn failed_in(&self, members: &Members, error: AdminError) -> Failure {
        let mut failure = self.failed(error);
        failure.what = self.with_pod(members);
        failure
    }

    fn with_pod(&self, members: &Members) -> String {
        format!("cannot ask {} to {}", names::member(members.set_name(), self.ordinal), self.command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_command_is_a_conflict_and_other_errors_are_transient() {
        let call = Call { ordinal: 1, command: "drain" };
        let failed = |status| {
            call.failed(AdminError::Refused {
                path: "/v1/drain",
                address: ([10, 0, 0, 1], 8199).into(),
                status,
                code: "stale".into(),
                message: String::new(),
            })
        };
        assert_eq!(failed(409).class, Class::Conflict);
        assert_eq!(failed(503).class, Class::Transient);
        assert!(failed(503).chain().starts_with("member 1: drain: "), "{}", failed(503).chain());
    }
}
