//! Gives the server its certificates, and has it reload them.
//!
//! Galera reads only at its start whether it uses TLS. So the operator restarts the members for each [`Shape`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quartet_client::galera::Shape;
use quartet_security::{Mode, Security, State};
use tokio::sync::watch;

use crate::server::config::SOCKET;
use crate::server::sql::Sql;

pub(crate) const CA: &str = "ca.crt";
pub(crate) const MEMBER: &str = "member.pem";
pub(crate) const PUBLIC: &str = "public.pem";
/// While it exists, `before-script.bash` encrypts transfers. Both ends must agree, so this needs no restart.
const TRANSFERS: &str = "encrypt-transfers";

const RETRY: Duration = Duration::from_secs(1);

/// Copies the current files to `run`, and returns what they were made from.
pub(crate) fn write(run: &Path, security: &Security) -> io::Result<Arc<State>> {
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
    let state = security.now();
    let files =
        state.pem.iter().flat_map(|pem| [(CA, &pem.ca), (MEMBER, &pem.member), (PUBLIC, &pem.public)]);
    for (name, text) in files {
        let partial = run.join("partial.pem");
        std::fs::write(&partial, text)?;
        std::fs::rename(partial, run.join(name))?;
    }
    if state.mode >= Mode::Connect {
        std::fs::write(run.join(TRANSFERS), "")?;
    } else if run.join(TRANSFERS).exists() {
        std::fs::remove_file(run.join(TRANSFERS))?;
    }
    Ok(state)
}

/// Applies each change to the running server, and then publishes its revision. Runs until it is dropped.
pub(crate) async fn keep(run: PathBuf, mut security: Security, applied: watch::Sender<String>) {
    let sql = Sql::new(&run.join(SOCKET));
    loop {
        match apply(&run, &security, &sql).await {
            Ok(revision) => {
                applied.send_replace(revision);
                security.changed().await;
            }
            // Usually the server does not run yet, or waits for its restart.
            Err(why) => {
                tracing::debug!(why, "the server does not have the current certificates");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

async fn apply(run: &Path, security: &Security, sql: &Sql) -> Result<String, String> {
    let state = write(run, security).map_err(|error| error.to_string())?;
    // Without TLS, `spec.config` may have settings of its own.
    if state.mode > Mode::Off {
        let options =
            sql.reload_tls(state.mode == Mode::Required).await.map_err(|error| error.to_string())?;
        if shape(&options) != Shape::of(state.mode) {
            return Err("the server must be restarted".to_owned());
        }
    }
    Ok(state.revision.clone())
}

/// `options`: the value of `wsrep_provider_options`.
fn shape(options: &str) -> Shape {
    let all = options.split(';').filter_map(|option| option.split_once('='));
    let is_set = |name: &str| {
        all.clone().any(|(key, value)| key.trim() == name && value.trim().eq_ignore_ascii_case("yes"))
    };
    match (is_set("socket.ssl"), is_set("socket.dynamic")) {
        (false, _) => Shape::Plain,
        (true, true) => Shape::Both,
        (true, false) => Shape::Encrypted,
    }
}
