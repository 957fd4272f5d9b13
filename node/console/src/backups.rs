//! The backups of a resource of any kind, on its page and in its JSON.

use maud::{Html, html};
use serde::Serialize;

use crate::fleet::{Backup, Backups};
use crate::page::{self, TableRow};

/// `GET /api/KIND/NAMESPACE/NAME`
#[derive(Debug, Serialize)]
pub(crate) struct WithBackups<T> {
    #[serde(flatten)]
    pub(crate) page: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backups: Option<Backups>,
}

pub(crate) fn section(backups: &Backups) -> Html {
    let Backups { backed_up, reason, message, restorable_until, stored } = backups;
    let rows: Vec<_> = stored.iter().map(row).collect();
    html! {
        section #backups {
            h2 { "Backups" }
            p.summary {
                (page::state(*backed_up, if *backed_up { "BackedUp" } else { reason }))
                @if let Some(until) = restorable_until { span { "restorable until " b { (until) } } }
            }
            @if !backed_up && !message.is_empty() { p.notice.warn { (message) } }
            (page::table(&["Backup", "Started", "Age", "Added to the bucket"], &rows, "No backup can be restored."))
        }
    }
}

fn row(Backup { name, started_at, bytes }: &Backup) -> TableRow {
    let cells = html! {
        td { (name) }
        td { (started_at) }
        td.number { (page::age(Some(*started_at)).unwrap_or_default()) }
        td.number { (page::bytes(*bytes)) }
    };
    TableRow::new(name, cells)
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::extract::Request;
    use serde_json::{Value, json};
    use tower::ServiceExt;

    use super::*;
    use crate::fleet::{Detail, Fleet, Galera, Members, Resource, Sharded};
    use crate::{Login, Options};

    const NAME: &str = "demo-1a2b3c4d-20270131-030000";

    /// A resource of each kind. No member answers.
    fn resources(backups: Option<&Backups>) -> [Resource; 4] {
        let credentials = quartet_client::Credentials::default();
        let members = Members { clients: String::new(), members: Vec::new(), credentials };
        let (shards, routers) = (Vec::new(), Vec::new());
        [
            Detail::SyncCluster(members.clone()),
            Detail::StorageCluster(members),
            Detail::GaleraCluster(Galera { members: Vec::new(), writer: None, database: None }),
            Detail::ShardedDatabase(Sharded {
                shards,
                routers,
                table: None,
                apply_delay_ms: 0,
                reads_from_replicas: false,
                database: None,
            }),
        ]
        .map(|detail| Resource {
            namespace: "default".into(),
            name: "demo".into(),
            ready: false,
            reason: "DataLost".into(),
            message: String::new(),
            members: String::new(),
            version: String::new(),
            created_at: None,
            backups: backups.cloned(),
            s3: None,
            summary: crate::fleet::Summary::default(),
            detail,
        })
    }

    async fn get(resource: &Resource, path: &str) -> String {
        let listen = ([127, 0, 0, 1], 0).into();
        let options = Options { listen, login: Login::Loopback, write: false, origins: Vec::new() };
        let (_, fleet) =
            tokio::sync::watch::channel(Fleet { resources: vec![resource.clone()], problem: None });
        let request = Request::get(path).body(Body::empty()).unwrap();
        let answer = crate::server::router(options, fleet).oneshot(request).await.unwrap();
        String::from_utf8(to_bytes(answer.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap()
    }

    #[tokio::test]
    async fn every_kind_lists_its_backups_while_its_members_are_down() {
        let started_at = "2027-01-31T03:00:00Z";
        let backups = Backups {
            backed_up: false,
            reason: "BackupFailed".into(),
            message: "<AccessDenied>".into(),
            restorable_until: None,
            stored: vec![Backup {
                name: NAME.into(),
                started_at: started_at.parse().unwrap(),
                bytes: 20 << 20,
            }],
        };
        let wanted = json!({
            "backed_up": false, "reason": "BackupFailed", "message": "<AccessDenied>",
            "stored": [{"name": NAME, "started_at": started_at, "bytes": 20 << 20}],
        });
        let all = resources(Some(&backups));
        for resource in &all {
            let page = get(resource, &resource.path()).await;
            for text in [NAME, started_at, "20.0 MiB", "BackupFailed", "&lt;AccessDenied&gt;"] {
                assert!(page.contains(text), "no {text} in {page}");
            }
            let listed: Value = serde_json::from_str(&get(resource, "/api").await).unwrap();
            assert_eq!(listed["resources"][0]["backups"], wanted);
        }
        let own: Value = serde_json::from_str(&get(&all[0], "/api/sync/default/demo").await).unwrap();
        assert_eq!((&own["backups"], &own["members"]), (&wanted, &json!([])));
        for resource in resources(None) {
            assert!(!get(&resource, &resource.path()).await.contains("Backups"));
        }
    }
}
