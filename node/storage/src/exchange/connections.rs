//! The connections to other members. Those in the pool can go silent without being closed, for example when a firewall
//! forgets them. If a new connection overtakes a pooled one, the whole pool is replaced.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quartet_security::{MemberHttp, Security};
use reqwest::{Method, RequestBuilder, Response};

use super::client::{CONNECT_TIMEOUT, send_request};
use super::{MEMBER, PeerError};
use crate::naming::KnownNode;

/// How long a short request waits before it is repeated on a new connection.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Connections {
    security: Security,
    pooled: Arc<Mutex<MemberHttp>>,
    unpooled: MemberHttp,
}

impl Connections {
    pub(super) fn new(security: Security) -> Result<Self, reqwest::Error> {
        let pooled = Arc::new(Mutex::new(new_pool(&security)?));
        let unpooled = MemberHttp::new(security.clone(), |http| {
            http.connect_timeout(CONNECT_TIMEOUT).pool_max_idle_per_host(0)
        })?;
        Ok(Self { security, pooled, unpooled })
    }

    pub(super) fn request(&self, method: Method, node: &KnownNode, path: &str) -> RequestBuilder {
        request(&self.pooled.lock().unwrap_or_else(PoisonError::into_inner), method, node, path)
    }

    /// For a request that may arrive twice. `complete` adds its body and its timeout.
    pub(super) async fn send_repeatable(
        &self,
        (method, node, path): (Method, &KnownNode, &str),
        complete: impl Fn(RequestBuilder) -> RequestBuilder,
        silent_after: Duration,
    ) -> Result<Response, PeerError> {
        let first = send_request(complete(self.request(method.clone(), node, path)));
        let second = async {
            tokio::time::sleep(silent_after).await;
            send_request(complete(request(&self.unpooled, method, node, path))).await
        };

        tokio::select! {
            biased;
            answer = first => answer,
            Ok(answer) = second => {
                if let Ok(pool) = new_pool(&self.security) {
                    *self.pooled.lock().unwrap_or_else(PoisonError::into_inner) = pool;
                }
                Ok(answer)
            }
        }
    }
}

fn new_pool(security: &Security) -> Result<MemberHttp, reqwest::Error> {
    MemberHttp::new(security.clone(), |http| http.connect_timeout(CONNECT_TIMEOUT))
}

fn request(http: &MemberHttp, method: Method, node: &KnownNode, path: &str) -> RequestBuilder {
    http.request(method, &format!("{}/{path}", node.address)).header(MEMBER, node.incarnation.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use uuid::Uuid;

    use super::*;
    use crate::blocks::batch::SmallBlock;
    use crate::exchange::Peers;
    use crate::naming::View;

    /// Answers until `era` changes.
    async fn answer(mut connection: TcpStream, era: Arc<AtomicU32>) {
        let (own_era, mut buffer) = (era.load(Ordering::SeqCst), [0; 4096]);
        while let Ok(length @ 1..) = connection.read(&mut buffer).await {
            let is_request = String::from_utf8_lossy(&buffer[..length]).contains("HTTP/1.1");
            if is_request && era.load(Ordering::SeqCst) == own_era {
                connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_silent_connection_fails_no_write_and_the_others_in_the_pool_are_not_used() {
        let (listener, era) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(AtomicU32::new(0)));
        let address = listener.local_addr().unwrap().to_string();
        let node = KnownNode { ordinal: 1, incarnation: Uuid::nil(), address };
        let shared_era = Arc::clone(&era);
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                tokio::spawn(answer(connection, Arc::clone(&shared_era)));
            }
        });

        let peers = Peers::new(Arc::new(View::new(0)), SILENT_AFTER, Security::default()).unwrap();
        let key = Uuid::nil();
        for _ in 0..2 {
            // These requests are never repeated.
            futures::future::try_join_all((0..4).map(|_| peers.remove(&node, key))).await.unwrap();

            era.fetch_add(1, Ordering::SeqCst);
            peers.put_small(&node, SmallBlock { key, content: "a".into() }).await.unwrap();
        }
    }
}
