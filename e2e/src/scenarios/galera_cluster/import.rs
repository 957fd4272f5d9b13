//! An import under load, with TLS and through the NetworkPolicies. The source is another cluster's replication user.

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use serde_json::json;

use crate::galera_cluster::{Cluster, DATABASE, READY_DEADLINE, USER};
use crate::load::bank::{self, BankLoad, Options};
use crate::stage::Stage;
use crate::wait::until;

const WRITE: &str = "CREATE TABLE IF NOT EXISTS later (id INT PRIMARY KEY)";
/// `ER_TABLEACCESS_DENIED_ERROR`.
const DENIED: u16 = 1142;

pub(super) async fn from_a_running_server(stage: Stage) -> Result<()> {
    let mut spec = Cluster::spec(1);
    spec["proxy"] = json!({"replicas": 1});
    spec["users"][0]["replication"] = json!(true);
    let old = Cluster::create(&stage, "old", spec).await?;
    let account = old.account().await?;
    until("a connection", READY_DEADLINE, async || Ok(account.connect().await?.disconnect().await?)).await?;
    bank::create_tables(&account).await?;
    let load = BankLoad::start(&account, Options::default()).await?;

    let uri = format!("mysql://{USER}:{}@old.{}.svc/{DATABASE}\n", account.password, stage.namespace);
    let data = json!({"uri": uri, "ca.crt": old.secret_value("old-ca", "ca.crt").await?});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "source"}, "stringData": data});
    stage.apply(&secret.to_string()).await?;
    let mut spec = Cluster::spec(3);
    spec["import"] = json!({"uriSecretRef": {"name": "source"}});
    let new = Cluster::apply(&stage, "new", spec).await?;
    new.condition_message("Ready", "False", "Importing", &["Following"], 2 * READY_DEADLINE).await?;
    let account = new.account().await?;
    let mut reader = until("a connection", READY_DEADLINE, async || Ok(account.connect().await?)).await?;
    let written = reader.query_drop(WRITE).await;
    ensure!(
        matches!(&written, Err(mysql_async::Error::Server(error)) if error.code == DENIED),
        "{written:?}"
    );

    let report = load.stop().await?;
    // The source's user cannot read grants.
    new.change(json!({"import": {"finish": true, "accept": ["grants/unknown"]}})).await?;
    new.ready(READY_DEADLINE).await?;
    until("a write", READY_DEADLINE, async || Ok(account.connect().await?.query_drop(WRITE).await?)).await?;
    new.equal_everywhere(3, &bank::TABLES, READY_DEADLINE).await?;
    bank::check_tables(&account, &report).await
}
