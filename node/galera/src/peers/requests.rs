//! Requests to other members about their data. They need the cluster's token.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use quartet_client::galera::CHECK_PORT;
use quartet_security::MemberHttp;
use reqwest::{Method, RequestBuilder};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Peers, read_json};
use crate::Options;

const ANSWER_BYTES_MAX: usize = 16 << 20;
const GET_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

#[derive(Clone)]
pub(crate) struct PeerClient {
    pub(crate) peers: Peers,
    http: MemberHttp,
    token_file: PathBuf,
}

impl PeerClient {
    pub(crate) fn new(options: &Options, peers: Peers) -> reqwest::Result<Self> {
        let http = MemberHttp::new(options.security.clone(), |http| http.timeout(GET_TIMEOUT))?;
        Ok(Self { peers, http, token_file: options.admin_token_file.clone() })
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, address: IpAddr, path: &str) -> Result<T, Failure> {
        self.send(self.request(Method::GET, address, path)).await
    }

    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        address: IpAddr,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, Failure> {
        self.send(self.request(Method::POST, address, path).json(body).timeout(timeout)).await
    }

    /// One result for each other member that is Synced or a donor.
    pub(crate) async fn get_from_all<T: DeserializeOwned>(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Vec<Result<T, Failure>> {
        let peers = self.peers.now();
        let running =
            peers.iter().filter(|peer| peer.report.as_ref().is_some_and(|it| it.state.is_primary()));
        let requests: Vec<_> = running
            .filter_map(|peer| {
                Some(self.send(self.request(Method::GET, peer.address?, path).timeout(timeout)))
            })
            .collect();
        join_all(requests).await
    }

    fn request(&self, method: Method, address: IpAddr, path: &str) -> RequestBuilder {
        self.http.request(method, &format!("{}{path}", SocketAddr::from((address, CHECK_PORT))))
    }

    async fn send<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, Failure> {
        let token = tokio::fs::read_to_string(&self.token_file).await?;
        let answer = request.bearer_auth(token.trim()).send().await?.error_for_status()?;
        Ok(read_json(answer, ANSWER_BYTES_MAX).await.ok_or("the answer is incomplete")?)
    }
}
