//! Creates a cluster without an operator. The listed member with the lowest ordinal contacts all others. Only if all of
//! them are empty does it send them the list of members.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quartet_raft::MemberId;
use quartet_security::{Security, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::driver::{self, Input};
use super::transport::{Incoming, PeerError, identify, write_frame};
use crate::disk::RealDisk;
use crate::engine::MemberCommand;
use crate::store::{FoundingPlan, Identity, StoreError, read_founding, remove_founding, write_founding};
use crate::wire::Frame;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Founding {
    pub(super) ordinal: u16,
    pub(super) peers: BTreeMap<u16, String>,
    pub(super) groups: u16,
    /// This member creates the cluster alone, from a backup. The others join when it connects to them.
    pub(super) restores: bool,
    pub(super) data: PathBuf,
    pub(super) identity: watch::Receiver<Identity>,
    pub(super) security: Security,
    pub(super) inputs: mpsc::Sender<Input>,
}

#[derive(Debug, thiserror::Error)]
enum FoundingError {
    #[error("cannot connect to member {ordinal} at {address}: {error}")]
    Unreachable { ordinal: u16, address: String, error: PeerError },
    #[error("{address} should be member {ordinal}, but is member {found}")]
    WrongMember { ordinal: u16, address: String, found: MemberId },
    #[error("member {id} is configured with {theirs} partitions, but this member with {ours}")]
    PartitionsDiffer { id: MemberId, theirs: u16, ours: u16 },
    #[error("member {id} refused: {why}")]
    Refused { id: MemberId, why: String },
    #[error("this member's disk is damaged")]
    Damaged,
    #[error("cannot store the plan: {0}")]
    Disk(#[from] StoreError),
    #[error("cannot open the data directory: {0}")]
    Data(#[from] std::io::Error),
}

enum Outcome {
    Founded,
    /// A cluster already exists. This member waits until it is added to it.
    ClusterExists(String),
}

struct Answer {
    id: MemberId,
    cluster: Option<u128>,
    address: String,
    connection: Option<(Incoming, WriteHalf)>,
}

impl Founding {
    pub(super) async fn run(self) {
        if self.peers.keys().next() != Some(&self.ordinal) {
            return;
        }
        let mut logged = String::new();
        while self.identity.borrow().cluster.is_none() {
            match self.attempt().await {
                Ok(Outcome::Founded) => return,
                Ok(Outcome::ClusterExists(why)) => {
                    tracing::warn!("not creating a cluster: {why}; waiting until this member is added to it");
                    return;
                }
                Err(error) => {
                    let why = error.to_string();
                    if why != logged {
                        tracing::info!("cannot create the cluster yet: {why}");
                        logged = why;
                    }
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn attempt(&self) -> Result<Outcome, FoundingError> {
        if self.identity.borrow().is_unknown() {
            return Err(FoundingError::Damaged);
        }
        let mut answers = Vec::new();
        for (ordinal, address) in &self.peers {
            answers.push(self.identify(*ordinal, address).await?);
        }
        let members: Vec<(MemberId, String)> =
            answers.iter().map(|answer| (answer.id, answer.address.clone())).collect();
        let plan = match self.plan(&answers, members)? {
            Ok(plan) => plan,
            Err(why) => return Ok(Outcome::ClusterExists(why)),
        };
        for answer in &mut answers {
            if answer.cluster.is_none()
                && !self.restores
                && let Some((incoming, out)) = &mut answer.connection
            {
                send_plan(answer.id, &answer.address, incoming, out, &plan).await?;
            }
        }
        let own = self.identity.borrow().id;
        let command = MemberCommand::Found { cluster: plan.cluster, members: plan.members };
        driver::command(&self.inputs, command)
            .await
            .map_err(|why| FoundingError::Refused { id: own, why })?;
        remove_founding(&RealDisk::open(&self.data)?)?;
        tracing::info!("created a cluster of {} members", self.peers.len());
        Ok(Outcome::Founded)
    }

    async fn identify(&self, ordinal: u16, address: &str) -> Result<Answer, FoundingError> {
        let own = self.identity.borrow().clone();
        let address = address.to_owned();
        if ordinal == self.ordinal {
            return Ok(Answer { id: own.id, cluster: own.cluster, address, connection: None });
        }
        let (hello, incoming, out) = match identify(&address, &self.security, &own, self.groups).await {
            Ok(answer) => answer,
            Err(error) => return Err(FoundingError::Unreachable { ordinal, address, error }),
        };
        let id = hello.from;
        if id.ordinal != ordinal {
            return Err(FoundingError::WrongMember { ordinal, address, found: id });
        }
        if hello.groups != self.groups {
            return Err(FoundingError::PartitionsDiffer { id, theirs: hello.groups, ours: self.groups });
        }
        Ok(Answer { id, cluster: hello.cluster, address, connection: Some((incoming, out)) })
    }

    /// Returns the stored plan if it is still valid, or a new one if no member belongs to a cluster. Inner error: a
    /// cluster already exists.
    fn plan(
        &self,
        answers: &[Answer],
        members: Vec<(MemberId, String)>,
    ) -> Result<Result<FoundingPlan, String>, FoundingError> {
        let disk = RealDisk::open(&self.data)?;
        let stored = read_founding(&disk)?;
        let member = answers.iter().find(|answer| answer.cluster.is_some());
        if let Some(plan) = stored.filter(|plan| plan.members == members) {
            let foreign = answers.iter().find(|answer| answer.cluster.is_some_and(|at| at != plan.cluster));
            return Ok(match foreign {
                Some(answer) => Err(format!("member {} belongs to another cluster", answer.id)),
                None => Ok(plan),
            });
        }
        if let Some(answer) = member {
            return Ok(Err(format!("member {} already belongs to a cluster", answer.id)));
        }
        let plan = FoundingPlan { cluster: uuid::Uuid::new_v4().as_u128(), members };
        // Stored before it is sent, because after a crash this member must continue with the same cluster ID.
        write_founding(&disk, &plan)?;
        Ok(Ok(plan))
    }
}

async fn send_plan(
    id: MemberId,
    address: &str,
    incoming: &mut Incoming,
    out: &mut WriteHalf,
    plan: &FoundingPlan,
) -> Result<(), FoundingError> {
    let unreachable =
        |error| FoundingError::Unreachable { ordinal: id.ordinal, address: address.to_owned(), error };
    let frame = Frame::Found { cluster: plan.cluster, members: plan.members.clone() };
    write_frame(out, &frame).await.map_err(unreachable)?;
    match incoming.frame().await.map_err(unreachable)? {
        Frame::Founded { refusal: None } => Ok(()),
        Frame::Founded { refusal: Some(why) } => Err(FoundingError::Refused { id, why }),
        _ => Err(unreachable(PeerError::Unexpected)),
    }
}
