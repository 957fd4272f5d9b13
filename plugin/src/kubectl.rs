//! Runs kubectl, and reads its JSON.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::process::Command;

const TIMEOUT: std::time::Duration = std::time::Duration::from_mins(2);

#[derive(Clone, clap::Args)]
pub(crate) struct Kubectl {
    /// Default: that of the context.
    #[arg(long, short, env = "QUARTET_NAMESPACE", global = true)]
    namespace: Option<String>,
    /// Default: the current one.
    #[arg(long, env = "QUARTET_CONTEXT", global = true)]
    context: Option<String>,
    /// Default: as for kubectl.
    #[arg(long, env = "QUARTET_KUBECONFIG", global = true)]
    kubeconfig: Option<String>,
    /// A user of the kubeconfig. Stands before the command, because `connect` has a `--user` of its own.
    #[arg(id = "kube_user", long = "user", value_name = "USER", env = "QUARTET_KUBE_USER")]
    user: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

/// Defines options that are only passed on: field, name, environment variable, further attributes.
macro_rules! connection {
    ($($field:ident: $type:ty = $name:literal, $env:literal $(, $key:ident = $value:expr)*;)*) => {
        #[derive(Clone, clap::Args)]
        #[command(next_help_heading = "As for kubectl")]
        struct Connection {$(
            #[arg(long = $name, env = $env, hide_env_values = true, global = true $(, $key = $value)*)]
            $field: $type,
        )*}

        impl Connection {
            fn arguments(&self) -> Vec<String> {
                let mut arguments = Vec::new();
                $(arguments.extend(self.$field.iter().map(|value| format!("--{}={value}", $name)));)*
                arguments
            }
        }
    };
}

connection! {
    as_user: Option<String> = "as", "QUARTET_KUBE_AS";
    as_group: Vec<String> = "as-group", "QUARTET_KUBE_AS_GROUP";
    as_uid: Option<String> = "as-uid", "QUARTET_KUBE_AS_UID";
    cluster: Option<String> = "cluster", "QUARTET_KUBE_CLUSTER";
    server: Option<String> = "server", "QUARTET_KUBE_SERVER", short = 's';
    token: Option<String> = "token", "QUARTET_KUBE_TOKEN";
    username: Option<String> = "username", "QUARTET_KUBE_USERNAME";
    password: Option<String> = "password", "QUARTET_KUBE_PASSWORD";
    certificate_authority: Option<String> = "certificate-authority", "QUARTET_KUBE_CERTIFICATE_AUTHORITY";
    client_certificate: Option<String> = "client-certificate", "QUARTET_KUBE_CLIENT_CERTIFICATE";
    client_key: Option<String> = "client-key", "QUARTET_KUBE_CLIENT_KEY";
    tls_server_name: Option<String> = "tls-server-name", "QUARTET_KUBE_TLS_SERVER_NAME";
    request_timeout: Option<String> = "request-timeout", "QUARTET_KUBE_REQUEST_TIMEOUT";
    cache_dir: Option<String> = "cache-dir", "QUARTET_KUBE_CACHE_DIR";
    insecure_skip_tls_verify: Option<bool> = "insecure-skip-tls-verify", "QUARTET_KUBE_INSECURE_SKIP_TLS_VERIFY",
        num_args = 0..=1, require_equals = true, default_missing_value = "true";
    disable_compression: Option<bool> = "disable-compression", "QUARTET_KUBE_DISABLE_COMPRESSION",
        num_args = 0..=1, require_equals = true, default_missing_value = "true";
}

impl Kubectl {
    /// Keeps the current context and namespace, even if the user changes them in another terminal meanwhile.
    pub(crate) async fn pinned(mut self) -> Result<Self> {
        let config: Value = self.json(&["config", "view"]).await?;
        let current = Some(text(&config["current-context"])).filter(|name| !name.is_empty());
        self.context = self.context.or(current.map(str::to_owned));
        if let Some(entry) =
            list(&config["contexts"]).iter().find(|it| it["name"].as_str() == self.context.as_deref())
        {
            self.namespace
                .get_or_insert(entry["context"]["namespace"].as_str().unwrap_or("default").to_owned());
        }
        Ok(self)
    }

    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: Some(namespace.to_owned()), ..self.clone() }
    }

    pub(crate) fn command(&self) -> Command {
        let options = [
            ("namespace", &self.namespace),
            ("context", &self.context),
            ("kubeconfig", &self.kubeconfig),
            ("user", &self.user),
        ];
        let mut command = Command::new("kubectl");
        command
            .args(options.iter().filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?))));
        command.args(self.connection.arguments());
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<String> {
        let output = tokio::time::timeout(TIMEOUT, self.command().args(arguments).output()).await;
        let output = output.context("kubectl timed out")?.context("cannot run kubectl")?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}", error.trim().trim_start_matches("error: "));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// With `--ignore-not-found`, `T` is an `Option`.
    pub(crate) async fn json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T> {
        let output = self.run(&[arguments, &["--output=json"]].concat()).await?;
        let json = if output.trim().is_empty() { "null" } else { &output };
        serde_json::from_str(json).with_context(|| format!("cannot read `kubectl {}`", arguments.join(" ")))
    }

    pub(crate) async fn find<T: DeserializeOwned>(&self, kind: &str, name: &str) -> Result<Option<T>> {
        self.json(&["get", &format!("{kind}/{name}"), "--ignore-not-found"]).await
    }

    pub(crate) async fn patch(&self, object: &str, patch: &Value) -> Result<()> {
        self.run(&["patch", object, "--type=merge", "--patch", &patch.to_string()]).await.map(drop)
    }

    pub(crate) async fn secret(&self, name: &str) -> Result<BTreeMap<String, String>> {
        self.json(&["get", &format!("secret/{name}")]).await.map(crate::objects::values)
    }

    pub(crate) async fn secret_value(&self, name: &str, key: &str) -> Result<String> {
        let value = self.secret(name).await?.remove(key);
        let value = value.with_context(|| format!("Secret {name} has no key {key}"))?;
        Ok(quartet_input::text::line(&value).to_owned())
    }
}

/// Whether kubectl has failed for lack of a permission.
pub(crate) fn is_forbidden(error: &anyhow::Error) -> bool {
    error.to_string().contains("Error from server (Forbidden)")
}

/// Kubernetes omits empty strings.
pub(crate) fn text(field: &Value) -> &str {
    field.as_str().unwrap_or_default()
}

/// Kubernetes omits empty lists.
pub(crate) fn list(field: &Value) -> &[Value] {
    field.as_array().map_or(&[], Vec::as_slice)
}
