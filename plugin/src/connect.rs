//! `connect`. Passwords reach the client in its environment, never in its arguments.

use std::io::ErrorKind;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use quartet_crds::common::{Auth, AuthToken, CommonSpec, SecretKeyRef};
use quartet_crds::galera_cluster::GaleraClusterSpec;
use quartet_crds::sharded_database::ShardedDatabaseSpec;
use quartet_crds::storage_cluster::StorageClusterSpec;
use quartet_crds::sync_cluster::SyncClusterSpec;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::args::Connect;
use crate::forward::Forward;
use crate::resource::{Kind, Resource};

/// These would lead a client to another server, or give it other credentials.
const CONFLICTING: [&str; 6] =
    ["PGSERVICE", "PGHOSTADDR", "PGSSLMODE", "AWS_SESSION_TOKEN", "AWS_PROFILE", "REDISCLI_AUTH"];

/// What a client needs.
#[derive(Default)]
struct Settings {
    program: &'static str,
    arguments: Vec<String>,
    variables: Vec<(&'static str, String)>,
    forwards: Vec<Forward>,
}

struct Target<'a> {
    resource: &'a Resource,
    options: &'a Connect,
    /// The file with the CA, if the resource has TLS.
    ca: Option<String>,
}

pub(crate) async fn run(resource: &Resource, options: &Connect) -> Result<ExitCode> {
    ensure!(!resource.spec::<CommonSpec>()?.hibernated, "{resource} is hibernated");
    // Without these handlers, the port-forwards would outlive this process.
    let (mut interrupt, mut terminate, mut hangup) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?);

    let ca_file = tempfile::NamedTempFile::new()?;
    let ca = resource.status.tls.as_ref().and_then(|tls| tls.ca.as_deref());
    std::fs::write(&ca_file, ca.unwrap_or_default())?;
    let target = Target { resource, options, ca: ca.map(|_| ca_file.path().display().to_string()) };
    let settings = tokio::select! {
        settings = target.settings() => settings?,
        _ = interrupt.recv() => return Ok(ExitCode::FAILURE),
        _ = terminate.recv() => return Ok(ExitCode::FAILURE),
    };

    // The AWS CLI has no prompt.
    let prints = options.print || (resource.kind == Kind::Storage && options.arguments.is_empty());
    let client = if prints { None } else { settings.start(&options.arguments)? };
    if client.is_none() {
        settings.print();
    }

    let ended = async {
        let Some(mut client) = client else {
            interrupt.recv().await;
            return Ok(ExitCode::SUCCESS);
        };
        let code = client.wait().await?.code().and_then(|code| u8::try_from(code).ok());
        Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
    };
    let mut forwards: JoinSet<_> = settings.forwards.into_iter().map(Forward::keep).collect();
    tokio::select! {
        code = ended => code,
        Some(failed) = forwards.join_next() => failed?.map(|()| ExitCode::FAILURE),
        _ = terminate.recv() => Ok(ExitCode::FAILURE),
        _ = hangup.recv() => Ok(ExitCode::FAILURE),
    }
}

impl Settings {
    /// None if the client is not installed, and the user has given it nothing to do.
    fn start(&self, more: &[String]) -> Result<Option<Child>> {
        let mut command = Command::new(self.program);
        for name in CONFLICTING {
            command.env_remove(name);
        }
        match command.args(&self.arguments).args(more).envs(self.variables.clone()).kill_on_drop(true).spawn()
        {
            Err(error) if error.kind() == ErrorKind::NotFound && more.is_empty() => {
                eprintln!("{} is not installed.", self.program);
                Ok(None)
            }
            other => other.map(Some).with_context(|| format!("cannot run {}", self.program)),
        }
    }

    fn print(&self) {
        for (name, value) in &self.variables {
            println!("export {name}={}", quoted(value));
        }
        let arguments: Vec<_> = self.arguments.iter().map(|it| quoted(it)).collect();
        println!("# {} {}", self.program, arguments.join(" "));
        eprintln!("Forwarding until Ctrl-C. Use these settings in another terminal.");
    }
}

/// As one word for a shell.
pub(crate) fn quoted(text: &str) -> String {
    let is_plain = text.chars().all(|it| it.is_ascii_alphanumeric() || "-_=/.:".contains(it));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

impl Target<'_> {
    async fn settings(&self) -> Result<Settings> {
        match self.resource.kind {
            Kind::Sharded => self.psql().await,
            Kind::Galera => self.mariadb().await,
            Kind::Sync => self.redis().await,
            Kind::Storage => self.aws().await,
        }
    }

    async fn psql(&self) -> Result<Settings> {
        let spec: ShardedDatabaseSpec = self.resource.spec()?;
        let user = self.entry("users", &spec.users, |user| &user.name)?;
        let user = user.with_context(|| format!("{} has no spec.users", self.resource))?;
        let password = self.password(user.password_secret_ref.as_ref(), &user.name).await?;

        let forward = self.forward("", 5432, self.options.port).await?;
        let mut variables = vec![
            ("PGHOST", "127.0.0.1".to_owned()),
            ("PGPORT", forward.port.to_string()),
            ("PGUSER", user.name.clone()),
            ("PGDATABASE", user.database.clone()),
            ("PGPASSWORD", password),
        ];
        if let Some(ca) = &self.ca {
            variables.extend([("PGSSLMODE", "verify-ca".to_owned()), ("PGSSLROOTCERT", ca.clone())]);
        }
        Ok(Settings { program: "psql", arguments: Vec::new(), variables, forwards: vec![forward] })
    }

    async fn mariadb(&self) -> Result<Settings> {
        let spec: GaleraClusterSpec = self.resource.spec()?;
        let user = self.entry("users", &spec.users, |user| &user.name)?;
        let user = user.with_context(|| format!("{} has no spec.users", self.resource))?;
        let password =
            self.password(user.password_secret_ref.as_ref(), &format!("user-{}", user.name)).await?;

        let forward = self.forward("-writer", 3306, self.options.port).await?;
        let mut arguments =
            ["--no-defaults", "--protocol=tcp", "--host=127.0.0.1"].map(str::to_owned).to_vec();
        arguments.extend([format!("--port={}", forward.port), format!("--user={}", user.name)]);
        arguments.extend(user.database.as_ref().map(|name| format!("--database={name}")));
        arguments.push(self.ca.as_ref().map_or("--skip-ssl".to_owned(), |ca| format!("--ssl-ca={ca}")));
        Ok(Settings {
            program: "mariadb",
            arguments,
            variables: vec![("MYSQL_PWD", password)],
            forwards: vec![forward],
        })
    }

    async fn redis(&self) -> Result<Settings> {
        let spec: SyncClusterSpec = self.resource.spec()?;
        let tokens = Auth::tokens_of(spec.auth.as_ref());
        let token = self.token(self.entry("auth.tokens", &tokens, |token| &token.name)?).await?;

        let (mut settings, forward) =
            tokio::try_join!(self.http(8100, token.clone()), self.forward("", 6379, self.options.port))?;
        settings.arguments = ["-h", "127.0.0.1", "-p", &forward.port.to_string()].map(str::to_owned).to_vec();
        settings.arguments.extend(self.ca.iter().flat_map(|ca| ["--tls", "--cacert", ca].map(str::to_owned)));
        settings.variables.extend(token.map(|token| ("REDISCLI_AUTH", token)));
        settings.forwards.push(forward);
        Ok(Settings { program: "redis-cli", ..settings })
    }

    async fn aws(&self) -> Result<Settings> {
        let spec: StorageClusterSpec = self.resource.spec()?;
        let key = self.entry("s3.keys", &spec.s3.keys, |key| &key.name)?;
        let token = self.token(Auth::tokens_of(spec.auth.as_ref()).first()).await?;

        let mut settings = self.http(8080, token).await?;
        let Some(key) = key else {
            ensure!(self.options.arguments.is_empty(), "{} has no spec.s3.keys", self.resource);
            return Ok(Settings {
                program: "quartet-node",
                arguments: vec!["files".to_owned(), "ls".to_owned()],
                ..settings
            });
        };

        let name = format!("{}-s3-{}", self.resource.name(), key.name);
        let mut secret = self.resource.kubectl.secret(&name).await?;
        for key in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"] {
            settings
                .variables
                .push((key, secret.remove(key).with_context(|| format!("Secret {name} has no key {key}"))?));
        }

        let forward = self.forward("", 9000, self.options.port).await?;
        // Older versions of the CLI ignore the variable.
        settings.arguments.push(format!("--endpoint-url={}", self.url(&forward)));
        settings.variables.push(("AWS_ENDPOINT_URL", self.url(&forward)));
        settings.variables.extend(self.ca.clone().map(|ca| ("AWS_CA_BUNDLE", ca)));
        settings.forwards.push(forward);
        Ok(Settings { program: "aws", ..settings })
    }

    /// The settings for `quartet-node` and curl.
    async fn http(&self, port: u16, token: Option<String>) -> Result<Settings> {
        let forward = self.forward("", port, None).await?;
        let mut variables = vec![("QUARTET_SERVER", self.url(&forward))];
        variables.extend(self.ca.clone().map(|ca| ("QUARTET_CA_FILE", ca)));
        variables.extend(token.map(|token| ("QUARTET_TOKEN", token)));
        Ok(Settings { variables, forwards: vec![forward], ..Settings::default() })
    }

    fn url(&self, forward: &Forward) -> String {
        format!("{}://127.0.0.1:{}", if self.ca.is_some() { "https" } else { "http" }, forward.port)
    }

    async fn forward(&self, suffix: &str, remote: u16, local: Option<u16>) -> Result<Forward> {
        Forward::start(
            &self.resource.kubectl,
            format!("service/{}{suffix}", self.resource.name()),
            remote,
            local,
        )
        .await
    }

    /// The entry of this list of the spec that `--user` names, or the first.
    fn entry<'e, T>(&self, field: &str, entries: &'e [T], name: fn(&T) -> &str) -> Result<Option<&'e T>> {
        let Some(wanted) = &self.options.user else { return Ok(entries.first()) };
        let found = entries.iter().find(|entry| name(entry) == wanted);
        let names: Vec<_> = entries.iter().map(name).collect();
        ensure!(found.is_some(), "--user: {wanted:?} is not in spec.{field}, which has {names:?}");
        Ok(found)
    }

    async fn password(&self, given: Option<&SecretKeyRef>, suffix: &str) -> Result<String> {
        match given {
            Some(secret) => self.resource.kubectl.secret_value(&secret.name, &secret.key).await,
            None => self.generated(suffix, "password").await,
        }
    }

    async fn token(&self, token: Option<&AuthToken>) -> Result<Option<String>> {
        let Some(token) = token else { return Ok(None) };
        // An open resource that is paused may have no Secret for it.
        if self.resource.status.open {
            return Ok(None);
        }
        Ok(Some(match &token.secret_ref {
            Some(secret) => self.resource.kubectl.secret_value(&secret.name, &secret.key).await?,
            None => self.generated(&format!("token-{}", token.name), "token").await?,
        }))
    }

    /// Reads a Secret that the operator has generated.
    async fn generated(&self, suffix: &str, key: &str) -> Result<String> {
        let name = format!("{}-{}", self.resource.name(), suffix.replace('_', "-"));
        self.resource.kubectl.secret_value(&name, key).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_a_printed_password_unchanged() {
        let passwords: Vec<_> = (1..128_u8).map(char::from).map(|sign| format!("{sign}a{sign}b")).collect();
        let script: Vec<_> =
            passwords.iter().map(|it| format!("export P={}; printf %s \"$P\"", quoted(it))).collect();
        let output = std::process::Command::new("sh").args(["-c", &script.join("\n")]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), passwords.concat());
    }
}
