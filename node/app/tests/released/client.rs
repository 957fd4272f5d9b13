// Compiled with the crate `quartet-client` of these commits: 10a591e6
//! Calls the members with a released client. Arguments: a SyncCluster, a StorageCluster, and the operator's port of that.

use quartet_client::admin::AdminClient;
use quartet_client::queue::Settle;
use quartet_client::storage::QueueStatus;
use quartet_client::{StorageClient, SyncClient};

type Outcome = Result<(), Box<dyn std::error::Error>>;

macro_rules! request {
    ($($fields:tt)*) => { &serde_json::from_value(serde_json::json!({$($fields)*}))? };
}

#[tokio::main]
async fn main() -> Outcome {
    let arguments: Vec<String> = std::env::args().collect();
    storage(&StorageClient::new(&arguments[2])?).await?;
    let sync = SyncClient::new(&arguments[1])?;
    assert!(sync.is_ready().await? && sync.status().await?.ready);
    sync.raft_status().await?;
    locks(&sync).await?;
    queues(&sync).await?;
    cache(&sync).await?;
    let admin = AdminClient::new(std::time::Duration::from_secs(60))?;
    admin.member(arguments[3].parse()?, "token").report().await?;
    Ok(())
}

async fn storage(client: &StorageClient) -> Outcome {
    assert!(!client.replication_queue(None).await?.items.is_empty());
    for status in [QueueStatus::Pending, QueueStatus::Failed, QueueStatus::Completed] {
        client.replication_queue(Some(status)).await?;
    }
    let key = client.put("new", "content").await?.file_key;
    assert_eq!(client.get(key).await?.text().await?, "content");
    assert_eq!(client.list("new", None, 10).await?.files[0].file_key, key);
    assert!(client.delete(key).await? && !client.delete(key).await?);
    assert_eq!((client.nodes().await?.nodes.len(), client.check_nodes().await?.nodes.len()), (3, 3));
    assert_eq!(client.recover("node-1").await?.failed, 0);
    assert_eq!(client.put("", "").await.unwrap_err().code(), Some("bad_request"));
    Ok(())
}

async fn locks(client: &SyncClient) -> Outcome {
    for mode in ["shared", "exclusive"] {
        let grant = client.acquire(request!("resource": mode, "owner": "a", "mode": mode)).await?;
        client.renew(request!("resource": mode, "owner": "a", "fencing_token": grant.fencing_token)).await?;
        let held = client.acquire(request!("resource": mode, "owner": "b", "mode": "exclusive")).await;
        assert_eq!(held.unwrap_err().code(), Some("held"));
        assert_eq!(client.lock(mode).await?.holders.len(), 1);
    }
    assert_eq!(client.locks("").await?.locks.len(), 2);
    assert!(client.release(request!("resource": "shared", "owner": "a")).await?.released);
    assert_eq!(client.release_owner("a").await?.released, 1);
    Ok(())
}

async fn queues(client: &SyncClient) -> Outcome {
    client.publish(request!("queue": "q", "body": "late", "delay_ms": 600_000)).await?;
    client.publish(request!("queue": "q", "messages": [{"body_base64": "/w=="}, {"body": "b"}])).await?;
    let mut first = Settle::all("q", &client.consume(request!("queue": "q")).await?.messages);
    assert_eq!(client.peek("q").await?.messages.len(), 3);
    assert_eq!((client.queue("q").await?.delayed, client.queues().await?.queues.len()), (1, 1));
    first.visibility_timeout_ms = Some(600_000);
    client.extend(&first).await?;
    first.visibility_timeout_ms = None;
    client.nack(&first).await?;
    let both = Settle::all("q", &client.consume(request!("queue": "q", "max": 2)).await?.messages);
    assert_eq!(client.ack(&first).await.unwrap_err().code(), Some("stale_receipt"));
    assert_eq!(client.ack(&both).await?.messages + client.delete_queue("q").await?.messages, 3);
    Ok(())
}

async fn cache(client: &SyncClient) -> Outcome {
    client.cache_put(request!("key": "k", "value_base64": "/w==")).await?;
    assert_eq!(client.cache_get("k").await?.unwrap().bytes()?, [255]);
    assert!(client.cache_delete("k").await?.deleted && client.cache_get("k").await?.is_none());
    Ok(())
}
