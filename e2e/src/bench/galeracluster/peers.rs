//! Starts MariaDB without Quartet, with a member's image, settings and resources and a volume of the same class.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams};
use serde_json::json;

use super::{TABLE, status};
use crate::faults::target::Target;
use crate::galera_cluster::stand::RECOVERY_DEADLINE;
use crate::load::bank::Account;
use crate::stage::Stage;
use crate::wait::until;

/// The pods' only label, so no NetworkPolicy selects them.
const LABEL: &str = "quartet.dev/bench-peer";
const LOG_LINES: usize = 80;

/// `$1` is the configuration file, `$2` the address of the server to join, or empty. A joiner gets its data by SST.
/// `$3` is a further option. Bash stays, to collect the processes that a transfer leaves.
const START: &str = r#"mkdir -p /run/mysqld/files /data/mysql /data/tmp
echo "$1" > /run/mysqld/my.cnf
if [ -z "$2" ]; then
  mariadb-install-db --no-defaults --datadir=/data/mysql --skip-test-db \
    --auth-root-authentication-method=socket --auth-root-socket-user=mysql
fi
/usr/sbin/mariadbd --defaults-file=/run/mysqld/my.cnf --wsrep-node-address="$POD_IP" \
  --wsrep-cluster-address="gcomm://$2" "$3"
exit"#;

/// Beginnings of the settings that name the member, or files and programs of Quartet.
const OWN_SETTINGS: [&str; 8] = [
    "wsrep_provider",
    "wsrep_notify_cmd",
    "wsrep_cluster_name",
    "wsrep_node_",
    "wsrep_sst_receive_address",
    "slow_query_log_file",
    "ssl_",
    "require_secure_transport",
];

/// One server like each member. They start one after the other, and the first one founds the cluster.
pub(super) async fn plain_galera(
    stage: &Stage,
    members: &[Target],
    account: &Account,
) -> Result<Vec<Target>> {
    let mut pods: Vec<Target> = Vec::new();
    for (number, member) in members.iter().enumerate() {
        let settings = with_plain_galera(&settings(stage, member).await?)?;
        let server = Peer { name: &format!("plain-{number}"), member, settings, has_galera: true };
        pods.push(server.start(stage, pods.first(), account).await?);
    }
    Ok(pods)
}

/// A server without Galera.
pub(super) async fn single(stage: &Stage, member: &Target, account: &Account) -> Result<Target> {
    let settings = without(&settings(stage, member).await?, &[&OWN_SETTINGS[..], &["wsrep_"]].concat());
    Peer { name: "single", member, settings, has_galera: false }.start(stage, None, account).await
}

pub(super) async fn remove(stage: &Stage) -> Result<()> {
    stage
        .api::<Pod>()
        .delete_collection(&DeleteParams::default(), &ListParams::default().labels(LABEL))
        .await?;
    Ok(())
}

async fn settings(stage: &Stage, member: &Target) -> Result<String> {
    stage.exec(&member.pod, &["cat", "/run/mysqld/my.cnf"]).await
}

fn without(settings: &str, beginnings: &[&str]) -> String {
    let kept = settings.lines().filter(|line| !beginnings.iter().any(|it| line.starts_with(it)));
    kept.collect::<Vec<_>>().join("\n")
}

/// Of the provider's options, it keeps the cache and the timers. The others are addresses, or serve the manager.
fn with_plain_galera(settings: &str) -> Result<String> {
    let options = settings.lines().find_map(|line| line.strip_prefix("wsrep_provider_options = "));
    let options = options.context("the member has no wsrep_provider_options")?.trim_matches('"').split(';');
    let kept: Vec<_> = options.filter(|it| it.starts_with("gcache.") || it.starts_with("evs.")).collect();
    Ok(format!(
        "{}\n[mysqld]\nwsrep_provider = /usr/lib/galera/libgalera_smm.so\nwsrep_provider_options = \"{}\"",
        without(settings, &OWN_SETTINGS),
        kept.join(";")
    ))
}

struct Peer<'a> {
    name: &'a str,
    member: &'a Target,
    settings: String,
    has_galera: bool,
}

impl Peer<'_> {
    /// Returns when it serves the account, and has the table. An error contains the ends of its log and the donor's.
    async fn start(&self, stage: &Stage, donor: Option<&Target>, account: &Account) -> Result<Target> {
        self.create(stage, donor).await?;
        let mut error = match self.wait_serving(stage, donor.is_none(), account).await {
            Ok(target) => return Ok(target),
            Err(error) => error,
        };
        for pod in donor.map(|donor| donor.pod.as_str()).into_iter().chain([self.name]) {
            let log = stage.log(pod).await.unwrap_or_else(|error| format!("{error:#}"));
            let lines: Vec<_> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            error = error.context(format!("the log of {pod}:\n{end}\n"));
        }
        Err(error)
    }

    async fn create(&self, stage: &Stage, donor: Option<&Target>) -> Result<()> {
        let like = serde_json::to_value(stage.api::<Pod>().get(&self.member.pod).await?.spec)?;
        let server = &like["containers"][0];
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        // So its messages take the same way as the member's.
        let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [self.member.host]});
        let hosts = json!([{"weight": 100, "preference": {"matchExpressions": [host]}}]);
        let option = match (self.has_galera, donor) {
            (false, _) => "--wsrep-on=OFF",
            (true, None) => "--wsrep-new-cluster",
            (true, Some(_)) => "--wsrep-on=ON",
        };
        let donor = donor.map_or("", |donor| donor.address.as_str());
        let container = json!({
            "name": "mariadb", "image": server["image"], "imagePullPolicy": server["imagePullPolicy"],
            "resources": server["resources"], "securityContext": server["securityContext"],
            "command": ["bash", "-euc", START, self.name, self.settings, donor, option],
            "env": [{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
            "volumeMounts": [
                {"name": "data", "mountPath": "/data"}, {"name": "run", "mountPath": "/run/mysqld"},
                {"name": "tmp", "mountPath": "/tmp"},
            ],
        });
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": self.name, "labels": {LABEL: "true"}},
            "spec": {
                "terminationGracePeriodSeconds": 0, "restartPolicy": "Never", "enableServiceLinks": false,
                "securityContext": like["securityContext"],
                "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": hosts}},
                "containers": [container],
                "volumes": [
                    {"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}},
                    {"name": "run", "emptyDir": {}}, {"name": "tmp", "emptyDir": {}},
                ],
            },
        });
        stage.apply(&pod.to_string()).await.map(drop)
    }

    async fn wait_serving(&self, stage: &Stage, is_first: bool, account: &Account) -> Result<Target> {
        let target = stage.wait_pod(self.name, None, RECOVERY_DEADLINE).await?;
        let Account { user, password, database, .. } = account;
        let first = format!(
            "CREATE DATABASE IF NOT EXISTS {database}; CREATE USER IF NOT EXISTS {user} IDENTIFIED BY '{password}'; \
             GRANT ALL ON {database}.* TO {user}; USE {database}; {TABLE}"
        );
        let client = "mariadb --no-defaults --skip-ssl --user=mysql --socket=/run/mysqld/mysqld.sock -e";
        let command: Vec<_> = client.split(' ').chain([first.as_str()]).collect();
        let account = Account { host: target.address.clone(), ..account.clone() };

        until(&format!("{} to serve", self.name), RECOVERY_DEADLINE, async || {
            if is_first {
                stage.exec(self.name, &command).await?;
            }
            let local_state = status(&mut account.connect().await?, "wsrep_local_state_comment").await?;
            ensure!(!self.has_galera || local_state == "Synced", "it is {local_state}");
            Ok(())
        })
        .await?;
        Ok(target)
    }
}
