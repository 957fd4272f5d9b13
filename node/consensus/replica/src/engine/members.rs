//! Creates or joins a cluster, changes members, and transfers leaderships.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quartet_raft::{Configuration, Input, MemberId, Recovered};

use super::Engine;
use super::api::{GroupChange, MemberCommand, RequestId};
use crate::state_machine::{CorruptSnapshot, StateMachine};
use crate::store::{OpenedGroup, Record};
use crate::{GroupId, Pieces};

/// A member that is creating or joining a cluster. First the initial logs of its groups are written to disk, then its
/// identity with the cluster ID, and then the groups start. A crash in between leaves an empty member.
pub(super) struct Joining {
    cluster: u128,
    /// The first state of each group, with the data of its snapshot.
    groups: Vec<(Recovered, Pieces)>,
    command: Option<RequestId>,
    stage: Stage,
}

enum Stage {
    /// Writing the initial logs, in this batch.
    Logs { batch: u64 },
    /// Writing the identity, in this batch.
    Identity { batch: u64 },
}

impl<S: StateMachine> Engine<S> {
    /// Runs a member command. One that must be on disk first returns early, and is answered after the sync.
    pub(super) fn command(&mut self, now: Duration, id: RequestId, command: MemberCommand) {
        let result = match command {
            MemberCommand::LoadPack { group, pack, is_first } => {
                match self.load_pack(group, pack, is_first) {
                    Ok(()) => return self.outbox.commands.push(id),
                    Err(why) => Err(why),
                }
            }
            MemberCommand::Load { group, saved, time_us } => {
                self.load(group, saved, time_us).map(|()| Vec::new())
            }
            MemberCommand::Found { cluster, members } => match self.found(now, id, cluster, members) {
                Ok(None) => return,
                Ok(Some(())) => Ok(Vec::new()),
                Err(why) => Err(why),
            },
            MemberCommand::Recover(recover) => match self.decide_recovery(recover) {
                Ok(()) => return self.outbox.commands.push(id),
                Err(why) => Err(why),
            },
            MemberCommand::Supersede { cluster } => {
                self.supersede(cluster);
                Ok(Vec::new())
            }
            MemberCommand::Change { cluster, groups } => {
                self.check_cluster(cluster).map(|()| self.change(now, groups))
            }
            MemberCommand::Handover { cluster, except } => {
                self.check_cluster(cluster).map(|()| self.hand_over(now, &except))
            }
        };

        self.command_results.push((id, result));
    }

    fn check_cluster(&self, cluster: u128) -> Result<(), String> {
        match self.identity.cluster {
            Some(own) if own == cluster => Ok(()),
            Some(_) => Err("this member belongs to another cluster".into()),
            None => Err("this member does not belong to a cluster yet".into()),
        }
    }

    /// Creates a cluster with these members. None: the command is answered when the data is on disk.
    fn found(
        &mut self,
        now: Duration,
        id: RequestId,
        cluster: u128,
        members: Vec<(MemberId, String)>,
    ) -> Result<Option<()>, String> {
        if self.joining.is_some() {
            return Err("this member is already joining a cluster".into());
        }
        if self.identity.cluster.is_some_and(|own| own != cluster) {
            return Err("this member already belongs to another cluster".into());
        }
        if !members.iter().any(|(member, _)| *member == self.identity.id) {
            return Err(format!("this member, {}, is not in the list of initial members", self.identity.id));
        }

        let addresses: BTreeMap<_, _> = members.into_iter().collect();
        let voters = addresses.keys().copied().collect();
        let configuration = Configuration { voters, addresses, ..Configuration::default() };
        if self.identity.cluster.is_some() && self.settings.restores {
            // With the configuration but without the data, it could lead an empty cluster.
            return Ok(Some(()));
        }
        if self.identity.cluster.is_some() {
            // Another founder has already contacted this member, so it has joined with an empty log. It needs the
            // configuration to take part in elections if that founder fails now.
            for group in self.groups.values_mut() {
                // Never refused.
                let _ = group.step(now, Input::Found(configuration.clone()), &mut self.outbox);
            }
            return Ok(Some(()));
        }

        let groups = if self.settings.restores {
            self.restored_groups(&configuration)?
        } else {
            vec![(quartet_raft::founding(configuration), Pieces::default()); self.settings.groups.into()]
        };
        for (group, (recovered, data)) in (0..).map(GroupId).zip(groups.clone()) {
            self.outbox.records.push(Record::HardState { group, state: recovered.hard_state });
            self.outbox.records.push(if data.is_empty() {
                Record::Entries { group, entries: recovered.entries }
            } else {
                Record::Snapshot { group, meta: recovered.snapshot, data }
            });
        }

        self.start_join(cluster, groups, Some(id));
        Ok(None)
    }

    /// Joins the cluster of a member that connected to this empty member. The leader of each group will fill its empty
    /// log.
    pub(super) fn join(&mut self, cluster: u128, groups: u16) {
        if self.identity.cluster.is_none() && self.joining.is_none() {
            self.start_join(cluster, vec![Default::default(); groups.into()], None);
        }
    }

    fn start_join(&mut self, cluster: u128, groups: Vec<(Recovered, Pieces)>, command: Option<RequestId>) {
        // The next batch is always written, because it contains the identity, even if there are no initial logs.
        let stage = Stage::Logs { batch: self.next_batch.max(1) };
        self.identity_changed = true;
        self.joining = Some(Joining { cluster, groups, command, stage });
    }

    /// Continues joining. `synced`: the last batch on disk.
    pub(super) fn continue_join(&mut self, now: Duration, synced: u64) -> Result<(), CorruptSnapshot> {
        let Some(joining) = &mut self.joining else {
            return Ok(());
        };

        match joining.stage {
            Stage::Logs { batch } if batch <= synced => {
                self.identity.cluster = Some(joining.cluster);
                self.identity.groups = u16::try_from(joining.groups.len()).unwrap_or(u16::MAX);
                self.identity_changed = true;
                joining.stage = Stage::Identity { batch: self.next_batch };
            }
            Stage::Identity { batch } if batch <= synced => {
                if let Some(joining) = self.joining.take() {
                    for (group, (recovered, data)) in (0..).map(GroupId).zip(joining.groups) {
                        let packs = self.loaded.remove(&group).map_or_default(|loaded| loaded.packs);
                        let opened = OpenedGroup { recovered, snapshot: data.joined(), packs };
                        self.add_group(now, group, opened)?;
                    }
                    self.loaded.clear();
                    self.command_results.extend(joining.command.map(|id| (id, Ok(Vec::new()))));
                }
            }
            Stage::Logs { .. } | Stage::Identity { .. } => {}
        }
        Ok(())
    }

    fn change(&mut self, now: Duration, changes: Vec<GroupChange>) -> Vec<(GroupId, Result<(), String>)> {
        let mut results = Vec::new();
        for change in changes {
            let Some(group) = self.groups.get_mut(&change.group).filter(|group| group.leads()) else {
                continue;
            };

            let target = Configuration {
                voters: change.voters.iter().map(|(member, _)| *member).collect(),
                outgoing: BTreeSet::new(),
                learners: change.learners.iter().map(|(member, _)| *member).collect(),
                addresses: change.voters.into_iter().chain(change.learners).collect(),
            };
            let input = Input::Change { expected: change.expected, target };
            let result = group.step(now, input, &mut self.outbox);
            results.push((change.group, result.map_err(|refusal| refusal.to_string())));
        }
        results
    }

    /// Transfers the leadership of each group to the active voter with the most complete log.
    fn hand_over(
        &mut self,
        now: Duration,
        except: &BTreeSet<MemberId>,
    ) -> Vec<(GroupId, Result<(), String>)> {
        let mut results = Vec::new();
        for group in self.groups.values_mut().filter(|group| group.leads()) {
            let voters = &group.raft.configuration().voters;
            let is_candidate = |member: &MemberId, active: bool| {
                active && voters.contains(member) && !except.contains(member)
            };
            let progress = group.raft.progress();
            let best = progress
                .iter()
                .filter(|(member, progress)| is_candidate(member, progress.active))
                .max_by_key(|(_, progress)| progress.matched)
                .map(|(member, _)| *member);

            let result = match best {
                None => Err("no other voter is active".to_owned()),
                Some(to) => group
                    .step(now, Input::Transfer { to }, &mut self.outbox)
                    .map_err(|refusal| refusal.to_string()),
            };
            results.push((group.id, result));
        }
        results
    }
}
