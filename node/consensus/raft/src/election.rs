//! Elections with pre-vote (§9.6), leaders that step down without a quorum (§6.2), and leadership transfer (§3.10).
//!
//! An election needs two syncs, which may take longer than its timeout. Three rules let it finish:
//!
//! - A candidate still counts the votes of its term during its next pre-vote.
//! - A member's pre-votes and their replies do not overtake its vote, which waits for the disk.
//! - Timeouts double after failed elections, until there is a leader. Nothing else grows with them.

use std::collections::BTreeMap;

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use crate::broken::BrokenRule;
use crate::core::{Raft, State};
use crate::effects::Refusal;
use crate::message::{Body, Message};
use crate::progress::{Leadership, Peer, Transfer};
use crate::reads::Reads;
use crate::types::{Entry, Index, MemberId, Payload, Position, Term};

/// So many elections in a row have the usual timeout, because healthy members also split their votes now and then.
const USUAL_ELECTIONS: u32 = 2;
const TIMEOUT_DOUBLINGS_MAX: u32 = 3;

/// Whether each member that has replied agrees.
type Votes = BTreeMap<MemberId, bool>;

/// A running pre-vote or election, or both.
pub(crate) struct Candidacy {
    /// The pre-votes for the next term.
    pre_votes: Option<Votes>,
    /// The votes in the current term.
    votes: Option<Votes>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Campaign {
    /// A pre-vote, which changes no terms.
    Pre,
    Real,
    /// Requested by the leader. Its followers vote although they have a leader.
    Transfer,
}

impl Raft {
    pub(crate) fn tick(&mut self) {
        if matches!(self.state, State::Leader(_)) {
            return self.tick_leader();
        }
        self.elapsed_ticks = self.elapsed_ticks.saturating_add(1);
        self.short_timeout_ticks = self.short_timeout_ticks.saturating_sub(1);
        if !self.can_campaign() {
            // A removed learner gets no further messages, and learners start no elections: they must forget a leader
            // that is gone.
            if self.elapsed_ticks >= self.timeout_ticks {
                self.leader = None;
            }
            return;
        }
        let alone = self.is_alone();
        if self.elapsed_ticks >= self.timeout_ticks || (alone && self.leader.is_none()) {
            self.campaign(if alone { Campaign::Real } else { Campaign::Pre });
        }
    }

    fn tick_leader(&mut self) {
        let election_ticks = self.settings.election_ticks;
        let State::Leader(lead) = &mut self.state else {
            return;
        };
        for peer in lead.peers.values_mut() {
            peer.silent_ticks = peer.silent_ticks.saturating_add(1);
        }
        let active = |id| {
            id == self.id || lead.peers.get(&id).is_some_and(|peer: &Peer| peer.is_active(election_ticks))
        };
        if !self.log.configuration().is_quorum(active) {
            return self.become_follower(self.hard.term, None);
        }
        if let Some(transfer) = &mut lead.transfer {
            transfer.ticks += 1;
            if transfer.ticks >= election_ticks {
                lead.transfer = None;
            }
        }
        lead.heartbeat_ticks += 1;
        if lead.heartbeat_ticks >= self.settings.heartbeat_ticks {
            self.heartbeat();
        }
        self.advance_configuration();
    }

    /// Gives up leadership or candidacy and stays in the same term. The reason is local, so no message is sent.
    pub(crate) fn step_down(&mut self) {
        if !matches!(self.state, State::Follower) {
            self.become_follower(self.hard.term, None);
        }
    }

    /// The leader's process seems to have ended. This member starts an election soon and votes in others' elections. If
    /// the leader is alive, members that still receive its messages refuse their votes, and its next message ends the
    /// suspicion.
    pub(crate) fn suspect_leader(&mut self, id: MemberId) {
        if self.leader == Some(id) && matches!(self.state, State::Follower) {
            self.leader = None;
            self.elapsed_ticks = 0;
            self.short_timeout_ticks = self.short_timeout_period();
            self.randomize_timeout();
        }
    }

    /// How long timeouts stay short: until the other members have timed out as well. They may not have noticed the
    /// crash, or may campaign at the same time, and this member may be the only one with a complete log.
    fn short_timeout_period(&self) -> u32 {
        self.settings.election_ticks.saturating_mul(2)
    }

    /// Voters can. So can a member that was a voter before the current configuration, until that configuration is
    /// committed: its log may be the only one that is complete enough (§4.2.2). It does not count its own vote then.
    fn can_campaign(&self) -> bool {
        let committed = self.log.configuration_index() <= self.commit;
        self.log.configuration().is_voter(self.id)
            || (!committed
                && self.log.previous_configuration().is_some_and(|before| before.is_voter(self.id)))
    }

    /// Whether this member alone is a quorum.
    fn is_alone(&self) -> bool {
        self.log.configuration().is_quorum(|id| id == self.id)
    }

    /// If true, this member ignores elections that the leader did not request. Members that return from a partition or
    /// were removed therefore cause no disruption (§4.2.3).
    fn has_recent_leader(&self) -> bool {
        match self.state {
            State::Leader(_) => true,
            _ => self.leader.is_some() && self.elapsed_ticks < self.settings.election_ticks,
        }
    }

    /// Chooses the next election timeout, different for each member, term and attempt. Normally it is in
    /// [election_ticks, 2 * election_ticks). If the leader seems to have crashed, the first one is at most two
    /// heartbeats, and the next ones are just long enough to finish an election.
    pub(crate) fn randomize_timeout(&mut self) {
        let incarnation = self.id.incarnation;
        #[allow(clippy::cast_possible_truncation)] // Each half is used separately.
        let parts = [
            u64::from(self.id.ordinal),
            incarnation as u64,
            (incarnation >> 64) as u64,
            self.hard.term.0,
            self.attempt,
        ];
        let mix = |state: u64, part: &u64| SplitMix64::seed_from_u64(state ^ part).next_u64();
        let random = parts.iter().fold(self.settings.seed, mix);
        let short = self.settings.heartbeat_ticks.saturating_mul(2);
        let (least, range) = match self.short_timeout_ticks {
            0 => (self.settings.election_ticks, self.settings.election_ticks),
            ticks if ticks == self.short_timeout_period() => (1, short),
            _ => (short, short),
        };

        let factor: u32 = 1 << self.open_elections.saturating_sub(USUAL_ELECTIONS).min(TIMEOUT_DOUBLINGS_MAX);
        let extra = random % u64::from(range.max(1).saturating_mul(factor));
        self.timeout_ticks =
            least.max(1).saturating_mul(factor).saturating_add(u32::try_from(extra).unwrap_or(0));
    }

    /// This member votes in a new term.
    fn count_election(&mut self) {
        if !self.settings.breaks(BrokenRule::HurryElections) {
            self.open_elections = self.open_elections.saturating_add(1);
        }
    }

    /// Sends a pre-vote or its reply. It must not end an election in which this member's vote still waits for the disk.
    fn send_after_vote(&mut self, to: MemberId, message: Message) {
        if self.open_elections > 0 {
            self.effects.send_durable.push((to, message));
        } else {
            self.effects.send.push((to, message));
        }
    }

    /// Updates the term from a message. Returns whether the message must still be processed.
    pub(crate) fn check_term(&mut self, from: MemberId, message: &Message) -> bool {
        if message.term < self.hard.term {
            self.reject_earlier_term(from, &message.body);
            return false;
        }
        if message.term == self.hard.term {
            // This pre-vote was granted for a term that this member has already entered.
            return !matches!(message.body, Body::PreVoteReply { granted: true });
        }
        match message.body {
            // The candidate has not entered this term yet.
            Body::PreVote { .. } => !self.has_recent_leader(),
            Body::PreVoteReply { granted: true } => message.term == Term(self.hard.term.0 + 1),
            Body::Vote { transfer, .. } => {
                let takes_part = transfer || !self.has_recent_leader();
                if takes_part {
                    self.become_follower(message.term, None);
                }
                takes_part
            }
            Body::Append { .. } => {
                self.become_follower(message.term, Some(from));
                true
            }
            Body::PreVoteReply { .. }
            | Body::VoteReply { .. }
            | Body::AppendReply { .. }
            | Body::TimeoutNow => {
                self.become_follower(message.term, None);
                true
            }
        }
    }

    /// Replies with the current term to a message of an earlier term. Leaders need this reply too: without it, a member
    /// whose term is ahead of an active leader's could never follow again, because pre-vote prevents its election.
    fn reject_earlier_term(&mut self, from: MemberId, body: &Body) {
        match *body {
            Body::PreVote { .. } => self.send(from, Body::PreVoteReply { granted: false }),
            Body::Vote { .. } => self.send(from, Body::VoteReply { granted: false }),
            Body::Append { previous, read_round, .. } => self.reject(from, previous, read_round),
            _ => {}
        }
    }

    /// Becomes a follower in `term`, of `leader` if it is known.
    pub(crate) fn become_follower(&mut self, term: Term, leader: Option<MemberId>) {
        if term > self.hard.term {
            self.hard.term = term;
            self.hard.vote = None;
        }
        match std::mem::replace(&mut self.state, State::Follower) {
            State::Follower => {}
            State::Candidate(_) => self.elapsed_ticks = 0,
            State::Leader(lead) => {
                self.elapsed_ticks = 0;
                self.effects.lost_reads.extend(lead.reads.into_lost());
            }
        }
        self.leader = leader;
        if leader.is_some() {
            self.short_timeout_ticks = 0;
            self.open_elections = 0;
        }
        self.randomize_timeout();
    }

    fn campaign(&mut self, campaign: Campaign) {
        let pre = campaign == Campaign::Pre;
        self.attempt += 1;
        self.elapsed_ticks = 0;
        self.leader = None;
        if !pre {
            self.hard.term.0 += 1;
            self.hard.vote = Some(self.id);
            self.count_election();
        }
        self.randomize_timeout();

        let own = Some(Votes::from([(self.id, true)]));
        match &mut self.state {
            State::Candidate(candidacy) if pre => candidacy.pre_votes = own,
            state if pre => *state = State::Candidate(Candidacy { pre_votes: own, votes: None }),
            state => *state = State::Candidate(Candidacy { pre_votes: None, votes: own }),
        }
        if self.is_alone() {
            return self.become_leader(false);
        }
        let last = self.log.last();
        let configuration = self.log.configuration();
        let voters = configuration.voters.union(&configuration.outgoing);
        let others: Vec<_> = voters.copied().filter(|voter| *voter != self.id).collect();
        for voter in others {
            if pre {
                let term = Term(self.hard.term.0 + 1);
                self.send_after_vote(voter, Message { term, body: Body::PreVote { last } });
            } else {
                // Sent after the sync, so that every reply proves that this member's own vote is on disk.
                let transfer = campaign == Campaign::Transfer;
                self.send_durable(voter, Body::Vote { last, transfer });
            }
        }
    }

    /// Checks only the log. This member votes even if its configuration does not list it as a voter: the candidate's
    /// log may be newer (§4.2.1). The candidate counts only the votes of voters.
    fn is_up_to_date(&self, candidate: Position) -> bool {
        candidate >= self.log.last() || self.settings.breaks(BrokenRule::VoteForStaleLog)
    }

    pub(crate) fn receive_pre_vote(&mut self, from: MemberId, term: Term, last: Position) {
        let granted = term > self.hard.term && self.is_up_to_date(last);
        let term = if granted { term } else { self.hard.term };
        self.send_after_vote(from, Message { term, body: Body::PreVoteReply { granted } });
    }

    pub(crate) fn receive_vote(&mut self, from: MemberId, last: Position) {
        let can_vote = match self.hard.vote {
            Some(vote) => vote == from,
            None => self.leader.is_none(),
        };
        let granted = (can_vote || self.settings.breaks(BrokenRule::VoteTwice)) && self.is_up_to_date(last);
        if granted && self.hard.vote.is_none() {
            self.count_election();
            // Ends this member's own pre-vote.
            self.become_follower(self.hard.term, None);
        }
        if granted {
            self.hard.vote = Some(from);
            self.elapsed_ticks = 0;
        }
        self.send_durable(from, Body::VoteReply { granted });
    }

    pub(crate) fn receive_vote_reply(&mut self, from: MemberId, pre: bool, granted: bool) {
        let State::Candidate(candidacy) = &mut self.state else {
            return;
        };
        let counted = if pre { &mut candidacy.pre_votes } else { &mut candidacy.votes };
        let Some(votes) = counted else { return };
        votes.insert(from, granted);

        let configuration = self.log.configuration();
        if configuration.is_quorum(|id| votes.get(&id) == Some(&true)) {
            if pre {
                self.campaign(Campaign::Real);
            } else {
                self.become_leader(true);
            }
        } else if !configuration.is_quorum(|id| votes.get(&id) != Some(&false)) {
            self.become_follower(self.hard.term, None);
        }
    }

    /// `term_durable`: true if others voted. They were asked only after this member's own vote was on disk.
    fn become_leader(&mut self, term_durable: bool) {
        let next = self.log.last().index.next();
        let uncommitted = self.log.between(self.commit, self.log.last().index);
        self.state = State::Leader(Box::new(Leadership {
            first: next,
            term_durable,
            peers: BTreeMap::new(),
            heartbeat_ticks: 0,
            uncommitted_bytes: uncommitted.map(Entry::size_bytes).sum(),
            reads: Reads::default(),
            transfer: None,
        }));
        self.leader = Some(self.id);
        self.open_elections = 0;
        self.sync_peers(next);
        self.append_own(self.log.last_time(), Payload::Empty);
        self.replicate();
    }

    /// Updates the peers to the current configuration. New peers are sent entries from `next` on.
    pub(crate) fn sync_peers(&mut self, next: Index) {
        let State::Leader(lead) = &mut self.state else {
            return;
        };
        let configuration = self.log.configuration();
        lead.peers.retain(|id, _| configuration.contains(*id));
        for id in configuration.members().into_iter().filter(|id| *id != self.id) {
            lead.peers.entry(id).or_insert_with(|| Peer::new(next));
        }
    }

    pub(crate) fn transfer(&mut self, to: MemberId) -> Result<(), Refusal> {
        match self.leading() {
            Err(Refusal::Transferring { to: current }) if current == to => return Ok(()),
            other => other.map(|_| ())?,
        }
        if !self.log.configuration().is_voter(to) {
            return Err(Refusal::NotVoter { to });
        }
        if to != self.id {
            if let State::Leader(lead) = &mut self.state {
                lead.transfer = Some(Transfer { to, ticks: 0 });
            }
            self.advance_transfer();
        }
        Ok(())
    }

    /// Asks the new leader to start its election once its log is complete. Repeated after each of its replies, because
    /// the message may be lost. A duplicate has no effect: the receiver has already left that term.
    pub(crate) fn advance_transfer(&mut self) {
        let State::Leader(lead) = &self.state else { return };
        let Some(transfer) = &lead.transfer else { return };
        let to = transfer.to;
        if lead.peers.get(&to).is_some_and(|peer| peer.matched == self.log.last().index) {
            self.send(to, Body::TimeoutNow);
        }
    }

    pub(crate) fn receive_timeout_now(&mut self, from: MemberId) {
        let from_leader = self.leader == Some(from) && matches!(self.state, State::Follower);
        if from_leader && self.log.configuration().is_voter(self.id) {
            self.campaign(Campaign::Transfer);
        }
    }
}
