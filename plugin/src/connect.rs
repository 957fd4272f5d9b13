//! `connect`. Passwords reach the client in its environment, never in its arguments.

use std::io::ErrorKind;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::args::Connect;
use crate::forward::Forward;
use crate::kubectl::{list, text};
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
    ensure!(resource.spec()["hibernated"] != true, "{resource} is hibernated");
    // Without these handlers, the port-forwards would outlive this process.
    let (mut interrupt, mut terminate, mut hangup) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?);
    let ca_file = tempfile::NamedTempFile::new()?;
    let ca = resource.status()["tls"]["ca"].as_str();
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

fn quoted(text: &str) -> String {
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
        let (user, password) = self.user("").await?;
        let forward = self.forward("", 5432, self.options.port).await?;
        let mut variables = vec![
            ("PGHOST", "127.0.0.1".to_owned()),
            ("PGPORT", forward.port.to_string()),
            ("PGUSER", text(&user["name"]).to_owned()),
            ("PGDATABASE", text(&user["database"]).to_owned()),
            ("PGPASSWORD", password),
        ];
        if let Some(ca) = &self.ca {
            variables.extend([("PGSSLMODE", "verify-ca".to_owned()), ("PGSSLROOTCERT", ca.clone())]);
        }
        Ok(Settings { program: "psql", arguments: Vec::new(), variables, forwards: vec![forward] })
    }

    async fn mariadb(&self) -> Result<Settings> {
        let (user, password) = self.user("user-").await?;
        let forward = self.forward("-writer", 3306, self.options.port).await?;
        let mut arguments =
            ["--no-defaults", "--protocol=tcp", "--host=127.0.0.1"].map(str::to_owned).to_vec();
        arguments.extend([format!("--port={}", forward.port), format!("--user={}", text(&user["name"]))]);
        arguments.extend(user["database"].as_str().map(|name| format!("--database={name}")));
        arguments.push(self.ca.as_ref().map_or("--skip-ssl".to_owned(), |ca| format!("--ssl-ca={ca}")));
        Ok(Settings {
            program: "mariadb",
            arguments,
            variables: vec![("MYSQL_PWD", password)],
            forwards: vec![forward],
        })
    }

    async fn redis(&self) -> Result<Settings> {
        let token = self.token(self.entry("auth.tokens")?).await?;
        let (mut settings, forward) =
            tokio::try_join!(self.http(8100, token.clone()), self.forward("", 6379, self.options.port))?;
        settings.arguments = ["-h", "127.0.0.1", "-p", &forward.port.to_string()].map(str::to_owned).to_vec();
        settings.arguments.extend(self.ca.iter().flat_map(|ca| ["--tls", "--cacert", ca].map(str::to_owned)));
        settings.variables.extend(token.map(|token| ("REDISCLI_AUTH", token)));
        settings.forwards.push(forward);
        Ok(Settings { program: "redis-cli", ..settings })
    }

    async fn aws(&self) -> Result<Settings> {
        let key = self.entry("s3.keys")?;
        let token = self.token(list(&self.resource.spec()["auth"]["tokens"]).first()).await?;
        let mut settings = self.http(8080, token).await?;
        let Some(key) = key else {
            ensure!(self.options.arguments.is_empty(), "{} has no spec.s3.keys", self.resource);
            return Ok(Settings {
                program: "quartet-node",
                arguments: vec!["files".to_owned(), "ls".to_owned()],
                ..settings
            });
        };
        let name = format!("{}-s3-{}", self.resource.name(), text(&key["name"]));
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
    fn entry(&self, field: &str) -> Result<Option<&Value>> {
        let entries = list(field.split('.').fold(self.resource.spec(), |value, key| &value[key]));
        let Some(wanted) = &self.options.user else { return Ok(entries.first()) };
        let names: Vec<_> = entries.iter().map(|it| text(&it["name"])).collect();
        let found = entries.iter().find(|it| it["name"] == *wanted);
        found
            .map(Some)
            .with_context(|| format!("--user: {wanted:?} is not in spec.{field}, which has {names:?}"))
    }

    /// A user of a database, and the password.
    async fn user(&self, prefix: &str) -> Result<(&Value, String)> {
        let user = self.entry("users")?.with_context(|| format!("{} has no spec.users", self.resource))?;
        Ok((user, self.secret(user, "passwordSecretRef", prefix, "password").await?))
    }

    async fn token(&self, entry: Option<&Value>) -> Result<Option<String>> {
        let Some(entry) = entry else { return Ok(None) };
        self.secret(entry, "secretRef", "token-", "token").await.map(Some)
    }

    /// Reads the Secret that the entry's field `reference` names, or the generated one.
    async fn secret(&self, entry: &Value, reference: &str, prefix: &str, key: &str) -> Result<String> {
        let generated =
            format!("{}-{prefix}{}", self.resource.name(), text(&entry["name"]).replace('_', "-"));
        let (name, given_key) = (entry[reference]["name"].as_str(), entry[reference]["key"].as_str());
        self.resource.kubectl.secret_value(name.unwrap_or(&generated), given_key.unwrap_or(key)).await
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
