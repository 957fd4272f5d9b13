//! `pg_cancel_backend` with the process number that a client has got at its login. Only routers know those.

use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::Parameters;

use crate::control::interrupts::{LOWEST_PROCESS, Verdict};
use crate::session::execute::request::{Execution, Requester};
use crate::shards::connection::Result;

/// For a statement that only cancels. `None` if no router knows the number, so that PostgreSQL must answer.
pub(crate) async fn cancel(
    requester: &mut Requester<'_>,
    execution: Execution<'_>,
) -> Result<Option<String>> {
    let types = &requester.describe(execution.prepared).await?.parameters.clone();
    let process = Parameters { bind: execution.bind, types }.canceled_process(execution.statement);
    let verdict = match process.filter(|process| *process >= LOWEST_PROCESS) {
        Some(process) => {
            requester.context.router.cancel_process(process, &requester.context.credentials.user).await
        }
        None => None,
    };

    match verdict {
        None => Ok(None),
        Some(Verdict::OtherUser) => {
            let why = "permission denied to cancel the query of another user";
            Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, why).into())
        }
        Some(Verdict::Canceled) => {
            // It may have canceled itself.
            requester.context.handle.interrupts.check()?;
            requester.describe_to_client(execution).await?;

            let is_binary = execution.bind.results.first() == Some(&1);
            requester.client.send_value(if is_binary { "\x01" } else { "t" });
            Ok(Some("SELECT 1".into()))
        }
    }
}
