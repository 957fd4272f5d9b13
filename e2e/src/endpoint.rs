//! Where the clients of a SyncCluster or a StorageCluster connect, and the token that they send.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use quartet_client::admin::{self, AdminClient, MemberClient};
use quartet_client::{Credentials, StorageClient, SyncClient};
use quartet_security::{Mode, State};
use reqwest::StatusCode;

use crate::stage::{Stage, text_of};
use crate::subject::{Kind, Subject};
use crate::wait::until;

/// Only a request that gets no answer is repeated for this long.
const ANSWER_DEADLINE: Duration = Duration::from_mins(1);

/// A kind whose clients use HTTP and a token.
pub trait HttpKind: Kind {
    const CLIENT_PORT: u16;
    /// A path that only clients may read.
    const PRIVATE_PATH: &str;
}

/// A Service or a member.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub url: String,
    pub credentials: Credentials,
}

impl Endpoint {
    pub fn without_token(url: String) -> Self {
        Self { url, credentials: Credentials::default() }
    }

    /// Each client has its own connections.
    pub fn sync_client(&self) -> Result<SyncClient> {
        Ok(SyncClient::with_credentials(&self.url, &self.credentials)?)
    }

    pub fn storage_client(&self) -> Result<StorageClient> {
        Ok(StorageClient::with_credentials(&self.url, &self.credentials)?)
    }
}

impl Stage {
    /// The default token of a resource, as its Secret has it now. An open resource may have no such Secret.
    pub async fn credentials(&self, resource: &str) -> Result<Credentials> {
        let secret = self.api::<Secret>().get_opt(&format!("{resource}-token-app")).await?;
        let token = secret.map(|secret| text_of(&secret, "token")).transpose()?;
        Ok(Credentials { ca: None, token })
    }
}

impl<K: HttpKind> Subject<K> {
    pub async fn endpoint(&self) -> Result<Endpoint> {
        let url = self.stage.service_url(&self.name, K::CLIENT_PORT).await?;
        Ok(Endpoint { url, credentials: self.stage.credentials(&self.name).await? })
    }

    pub async fn member_endpoint(&self, ordinal: u16) -> Result<Endpoint> {
        let url = self.stage.pod_url(&self.pod(ordinal), K::CLIENT_PORT).await?;
        Ok(Endpoint { url, credentials: self.stage.credentials(&self.name).await? })
    }

    /// Checks that every member serves a client with this token, or without any.
    pub async fn admits(&self, token: Option<&str>) -> Result<()> {
        self.all_members_answer(token, StatusCode::OK).await
    }

    pub async fn refuses(&self, token: Option<&str>) -> Result<()> {
        self.all_members_answer(token, StatusCode::UNAUTHORIZED).await
    }

    async fn all_members_answer(&self, token: Option<&str>, wanted: StatusCode) -> Result<()> {
        let credentials = Credentials { ca: None, token: token.map(str::to_owned) };
        let pods = self.pods().await?;
        ensure!(!pods.is_empty(), "{} has no pods", self.title());

        for pod in pods.iter().map(ResourceExt::name_any) {
            let url = self.stage.pod_url(&pod, K::CLIENT_PORT).await? + K::PRIVATE_PATH;
            let status = until(&format!("an answer of {pod}"), ANSWER_DEADLINE, async || {
                let status = credentials.client(&url)?.get(&url).send().await?.status();
                ensure!(!status.is_server_error(), "it answers {status}");
                Ok(status)
            })
            .await?;
            ensure!(
                status == wanted,
                "{pod} answers {status} instead of {wanted}; with a token: {}",
                token.is_some()
            );
        }
        Ok(())
    }

    /// The current token for the members' admin port.
    pub async fn admin_token(&self) -> Result<String> {
        Ok(self.secret_value(&format!("{}-admin", self.name), "token").await?.trim().to_owned())
    }

    /// A client of a member's admin port. Like the operator, it shows the members' own certificate.
    pub async fn admin_client(&self, ordinal: u16, token: &str, timeout: Duration) -> Result<MemberClient> {
        let secret = self.stage.api::<Secret>().get(&format!("{}-admin", self.name)).await?;
        let security = State::read(Mode::Off, |file| Ok(text_of(&secret, file).ok()));
        let (builder, scheme) = security.map_err(anyhow::Error::msg)?.http();

        let pod = self.stage.api::<Pod>().get(&self.pod(ordinal)).await?;
        let address = pod.status.and_then(|status| status.pod_ip).context("the pod has no address")?;
        let address: IpAddr = address.parse()?;
        Ok(AdminClient::with(builder, scheme, timeout)?.member((address, admin::PORT).into(), token))
    }
}
