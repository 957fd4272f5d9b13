//! How the shards of a standby agree on points. The first instance of each shard is its *follower*.
//!
//! This is a two-phase commit, which the follower of shard 0 decides. It proposes the next point, and *counts* it when all
//! followers have stored it. Followers save each change before they report it. Routers only carry the messages, so these
//! may be lost, late or repeated.

mod next;
mod promotion;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
pub use next::next_point;
pub use promotion::CatchUp;
use promotion::Step;
use quartet_client::backup::standby::Promotion;
use serde::{Deserialize, Serialize};

use crate::point::Point;

/// On the authenticated port of a manager: GET takes a [`Survey`] and returns a [`FollowerReport`], POST applies a
/// [`Round`].
pub const PATH: &str = "/v1/follower";

/// How far the shards replay. A plain restore is final from its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Goal {
    /// No shard replays past this point. At first, it is the one that was chosen with the backup.
    pub counted: Point,
    pub next: Option<Point>,
    /// Recovery ends at `counted`.
    pub is_final: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follower {
    pub goal: Goal,
    /// The times of the goal's points whose WAL is on the volume.
    pub stored: BTreeSet<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerReport {
    /// None until it has read the backup's description.
    pub follower: Option<Follower>,
    pub problem: Option<String>,
    /// None if the manager cannot catch up.
    #[serde(default)]
    pub catch_up: Option<CatchUp>,
    /// From shard 0: [`Round::left_behind`] of the round that has made the goal final.
    #[serde(default)]
    pub left_behind: Option<String>,
}

/// Tells empty volumes that no [`Round`] will come before they have begun.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Survey {
    /// Whether all followers have just answered that they have no goal.
    pub all_are_empty: bool,
}

/// What a router has heard from the followers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The most advanced one.
    pub goal: Goal,
    /// The points that all followers have stored.
    pub stored: BTreeSet<Timestamp>,
    /// Asks shard 0 to make this goal final.
    pub promote: bool,
    /// All followers have answered, so none has a more advanced goal.
    #[serde(default)]
    pub all_have_answered: bool,
    /// A promotion is requested.
    #[serde(default)]
    pub catch_up: bool,
    /// With `promote`: why the bucket may have later points than this goal.
    #[serde(default)]
    pub left_behind: Option<String>,
}

impl Goal {
    pub fn points(&self) -> impl Iterator<Item = &Point> {
        std::iter::once(&self.counted).chain(&self.next)
    }

    /// Whether data that was replayed for this goal can reach the other one.
    pub fn leads_to(&self, other: &Self) -> bool {
        if self.is_final {
            return self == other;
        }
        self.counted.at <= other.counted.at && self.counted.leads_to(&other.counted)
    }

    /// Whether the counted point can be reached from a backup with this first point.
    pub fn is_reachable_from(&self, first: &Point) -> bool {
        first.leads_to(&self.counted)
    }

    /// The goal of a follower that starts from a later backup with this first point. The rounds bring it to the others.
    /// None if this goal is final, or if the point is not a later one of its series.
    pub fn skip_to(&self, first: &Point) -> Option<Self> {
        let counted = &self.counted;
        if self.is_final || self.is_reachable_from(first) || !counted.leads_to(first) {
            return None;
        }

        // A point of an idle database can be younger than a point with later positions.
        let began = first.began.max(counted.began);
        let at = first.at.max(counted.at.checked_add(SignedDuration::from_millis(1)).ok()?);
        Some(Self { counted: Point { began, at, ..first.clone() }, next: None, is_final: false })
    }
}

impl Round {
    /// `followers`: one for each shard, or None if it has not answered. `may_promote`: to this point.
    pub fn of(followers: &[Option<Follower>], may_promote: impl Fn(&Point) -> bool) -> Option<Self> {
        // Among equals, that of the lowest shard wins.
        let goals = followers.iter().rev().flatten().map(|follower| &follower.goal);
        let goal = goals.max_by_key(|goal| (goal.is_final, goal.counted.at))?.clone();

        let agreeing = || followers.iter().flatten().filter(|follower| follower.goal.leads_to(&goal));
        // A silent follower may know more than a new volume of shard 0.
        let is_complete = agreeing().count() == followers.len();
        let all_have =
            |at: &Timestamp| is_complete && agreeing().all(|follower| follower.stored.contains(at));
        let stored = goal.points().map(|point| point.at).filter(all_have).collect();
        let promote = is_complete && may_promote(&goal.counted);
        Some(Self { goal, stored, promote, all_have_answered: false, catch_up: false, left_behind: None })
    }

    /// Like [`Self::of`], for whole reports. `fits`: whether the spec has the distribution of this point.
    pub fn of_reports(
        reports: &[Option<FollowerReport>],
        promotion: Option<&Promotion>,
        fits: impl Fn(&Point) -> bool,
    ) -> Option<Self> {
        let followers: Vec<_> = reports.iter().map(|report| report.as_ref()?.follower.clone()).collect();
        let mut round = Self::of(&followers, fits)?;
        round.all_have_answered = reports.iter().all(Option::is_some);
        round.catch_up = promotion.is_some();

        let step = promotion
            .filter(|_| round.promote)
            .map(|promotion| promotion::decide(&round, reports, promotion));
        match step {
            Some(Step::Promote { left_behind }) => round.left_behind = left_behind,
            Some(Step::Wait) | None => round.promote = false,
        }
        Some(round)
    }
}

impl Follower {
    pub fn new(first: Point, is_final: bool) -> Self {
        Self { goal: Goal { counted: first, next: None, is_final }, stored: BTreeSet::new() }
    }

    /// Only for shard 0. It has no effect if the goal has moved on meanwhile.
    pub fn propose(&mut self, mut point: Point) {
        let Goal { counted, next, is_final } = &mut self.goal;
        if !*is_final && counted.at < point.at && counted.leads_to(&point) {
            // A later point may have been begun earlier, but the reported time must not go back.
            point.began = point.began.max(counted.began);
            next.get_or_insert(point);
        }
    }

    pub fn apply(&mut self, shard: usize, round: &Round) {
        let goal = &mut self.goal;
        if !goal.leads_to(&round.goal) {
            return;
        }

        let has_advanced = round.goal.is_final || round.goal.counted.at > goal.counted.at;
        if has_advanced || shard > 0 && round.goal.next.is_some() {
            goal.clone_from(&round.goal);
        }
        if shard == 0 {
            if round.promote {
                goal.is_final = true;
                goal.next = None;
            } else if let Some(next) = goal.next.take_if(|next| round.stored.contains(&next.at)) {
                goal.counted = next;
            }
        }
        self.stored.retain(|at| goal.points().any(|point| point.at == *at));
    }
}
