//! Ends the sessions that began before TLS was turned on.

use std::time::Duration;

use quartet_security::{Mode, Security};

use crate::sql::{Local, SqlError};

const INTERVAL: Duration = Duration::from_secs(1);

/// Returns one row for each plain session. Transactions may finish first.
const END_PLAIN: &str = "
    SELECT CASE WHEN state = 'idle' OR backend_type = 'walsender' THEN pg_terminate_backend(pid) END
    FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE NOT ssl AND client_addr IS NOT NULL AND usename IS NOT NULL";

/// Runs until it is dropped.
pub(crate) async fn end_plain_sessions(local: Local, mut security: Security) {
    loop {
        for enabled in [false, true] {
            while (security.mode() >= Mode::Enabled) != enabled {
                security.changed().await;
            }
        }
        while security.mode() >= Mode::Enabled {
            // Also the time in which the server reloads its rules.
            tokio::time::sleep(INTERVAL).await;
            let end =
                async { Ok::<_, SqlError>(local.connect("postgres").await?.execute(END_PLAIN, &[]).await?) };
            if matches!(end.await, Ok(0)) {
                break;
            }
        }
    }
}
