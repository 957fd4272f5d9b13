//! Checks histories of locks.

use super::holds::{Grant, Hold, by_resource, grants, holds};
use super::{LockAnswer, LockOperation, LockRequest, Mode};
use crate::Limits;

/// A violation for one resource.
pub type Violation = crate::Violation<Breach>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Breach {
    #[error(
        "two owners hold the lock at {at_us} us: {first_owner} (token {first}) and {second_owner} (token {second})"
    )]
    HeldTwice { at_us: u64, first: u64, first_owner: String, second: u64, second_owner: String },
    #[error("token {token} was granted twice: to {owner} ({mode:?}) and {other} ({other_mode:?})")]
    TokenGrantedTwice { token: u64, owner: String, mode: Mode, other: String, other_mode: Mode },
    #[error("token {token} was requested at {asked_us} us, but the earlier token {earlier} is not smaller")]
    TokenWentBack { token: u64, asked_us: u64, earlier: u64 },
    #[error(
        "a request at {at_us} us confirmed token {token} of {owner}, after token {newer} was granted to {newer_owner}"
    )]
    Outlived { owner: String, token: u64, at_us: u64, newer: u64, newer_owner: String },
    #[error(
        "a request at {at_us} us reported that {owner} lost token {token}, but its lease was valid until {until_us} us"
    )]
    Forgotten { owner: String, token: u64, at_us: u64, until_us: u64 },
    #[error("a read at {at_us} us did not return the holder {owner} (token {token})")]
    MissedHold { at_us: u64, owner: String, token: u64 },
    #[error("a read at {at_us} us returned token {token}, which was released before")]
    SawReleased { at_us: u64, token: u64 },
}

/// Returns the first violation of each kind for each resource.
pub fn check(history: &[LockOperation], limits: Limits) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (resource, operations) in by_resource(history) {
        let grants = grants(&operations);
        let holds = holds(&operations, &grants, limits);
        let resource_history = ResourceHistory { operations, grants, holds };
        let breaches = [
            resource_history.token_granted_twice(),
            resource_history.token_went_back(),
            resource_history.held_twice(),
            resource_history.outlived(),
            resource_history.forgotten(),
            resource_history.missed_hold(),
            resource_history.saw_released(),
        ];
        let violation = |what| Violation { of: resource.to_owned(), what };
        violations.extend(breaches.into_iter().flatten().map(violation));
    }
    violations
}

/// The history of one resource.
struct ResourceHistory<'a> {
    operations: Vec<&'a LockOperation>,
    /// Sorted by first answer.
    grants: Vec<Grant>,
    holds: Vec<Hold>,
}

impl ResourceHistory<'_> {
    fn token_granted_twice(&self) -> Option<Breach> {
        let mut by_token: Vec<&Grant> = self.grants.iter().collect();
        by_token.sort_by_key(|grant| grant.token);
        let pair = by_token.windows(2).find(|pair| pair[0].token == pair[1].token)?;
        Some(Breach::TokenGrantedTwice {
            token: pair[0].token,
            owner: pair[0].owner.clone(),
            mode: pair[0].mode,
            other: pair[1].owner.clone(),
            other_mode: pair[1].mode,
        })
    }

    fn token_went_back(&self) -> Option<Breach> {
        let mut by_start: Vec<&Grant> = self.grants.iter().collect();
        by_start.sort_by_key(|grant| grant.not_before_us);
        let mut answered = self.grants.iter().peekable();
        let mut largest = 0;
        by_start.into_iter().find_map(|grant| {
            while let Some(before) = answered.next_if(|g| g.not_after_us < grant.not_before_us) {
                largest = largest.max(before.token);
            }
            (grant.token <= largest).then_some(Breach::TokenWentBack {
                token: grant.token,
                asked_us: grant.not_before_us,
                earlier: largest,
            })
        })
    }

    fn held_twice(&self) -> Option<Breach> {
        let mut by_start: Vec<&Hold> = self.holds.iter().collect();
        by_start.sort_by_key(|hold| hold.from_us);
        let mut current: Vec<&Hold> = Vec::new();
        for hold in by_start {
            current.retain(|other| other.until_us > hold.from_us);
            let other = current.iter().find(|o| o.owner != hold.owner && o.mode.conflicts(hold.mode));
            if let Some(other) = other {
                return Some(Breach::HeldTwice {
                    at_us: hold.from_us,
                    first: other.token,
                    first_owner: other.owner.clone(),
                    second: hold.token,
                    second_owner: hold.owner.clone(),
                });
            }
            current.push(hold);
        }
        self.grants.iter().find_map(|grant| {
            let held = self.holds.iter().find(|hold| {
                hold.owner != grant.owner
                    && hold.mode.conflicts(grant.mode)
                    && hold.from_us <= grant.not_before_us
                    && hold.until_us > grant.not_after_us
            })?;
            Some(Breach::HeldTwice {
                at_us: grant.not_after_us,
                first: held.token,
                first_owner: held.owner.clone(),
                second: grant.token,
                second_owner: grant.owner.clone(),
            })
        })
    }

    /// Tokens that an answer confirmed, each with the time from which no newer conflicting grant can have existed
    /// before.
    fn confirmed(&self) -> impl Iterator<Item = (u64, u64)> {
        self.operations.iter().flat_map(|operation| {
            let tokens = match (&operation.request, operation.answer()) {
                (_, Some(LockAnswer::Granted { token, .. }))
                | (LockRequest::Renew { token, .. }, Some(LockAnswer::Renewed)) => vec![*token],
                (_, Some(LockAnswer::Holders { tokens })) => tokens.clone(),
                _ => Vec::new(),
            };
            tokens.into_iter().map(|token| (token, operation.start_us))
        })
    }

    fn outlived(&self) -> Option<Breach> {
        self.confirmed().find_map(|(token, at_us)| {
            let held = self.grants.iter().find(|grant| grant.token == token)?;
            let newer = self.grants.iter().take_while(|newer| newer.not_after_us < at_us).find(|newer| {
                newer.token > token && newer.owner != held.owner && newer.mode.conflicts(held.mode)
            })?;
            Some(Breach::Outlived {
                owner: held.owner.clone(),
                token,
                at_us,
                newer: newer.token,
                newer_owner: newer.owner.clone(),
            })
        })
    }

    fn forgotten(&self) -> Option<Breach> {
        self.operations.iter().find_map(|operation| {
            let (LockRequest::Renew { owner, token, .. } | LockRequest::Release { owner, token, .. }) =
                &operation.request
            else {
                return None;
            };
            if !matches!(operation.answer(), Some(LockAnswer::Lost | LockAnswer::NotHeld)) {
                return None;
            }
            let held = self.held_throughout(operation)?.find(|h| h.owner == *owner && h.token == *token)?;
            Some(Breach::Forgotten {
                owner: owner.clone(),
                token: *token,
                at_us: operation.start_us,
                until_us: held.until_us,
            })
        })
    }

    /// Holds that cover the whole operation, from before it was sent until after it was answered.
    fn held_throughout(&self, operation: &LockOperation) -> Option<impl Iterator<Item = &Hold>> {
        let (start_us, end_us) = (operation.start_us, operation.end_us?);
        Some(self.holds.iter().filter(move |hold| hold.from_us <= start_us && hold.until_us > end_us))
    }

    fn missed_hold(&self) -> Option<Breach> {
        self.operations.iter().find_map(|operation| {
            let LockAnswer::Holders { tokens } = operation.answer()? else {
                return None;
            };
            let missed = self.held_throughout(operation)?.find(|hold| !tokens.contains(&hold.token))?;
            Some(Breach::MissedHold {
                at_us: operation.start_us,
                owner: missed.owner.clone(),
                token: missed.token,
            })
        })
    }

    fn saw_released(&self) -> Option<Breach> {
        self.operations.iter().find_map(|operation| {
            let LockAnswer::Holders { tokens } = operation.answer()? else {
                return None;
            };
            let token = *tokens.iter().find(|token| self.was_released(**token, operation.start_us))?;
            Some(Breach::SawReleased { at_us: operation.start_us, token })
        })
    }

    fn was_released(&self, of: u64, before_us: u64) -> bool {
        self.operations.iter().any(|operation| {
            matches!(&operation.request, LockRequest::Release { token, .. } if *token == of)
                && operation.answer() == Some(&LockAnswer::Released)
                && operation.end_us.is_some_and(|end| end < before_us)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{acquire, read, release, release_owner, renew};
    use super::*;

    const LIMITS: Limits = Limits { drift_ppm: 0 };

    fn breaches(history: &[LockOperation]) -> Vec<Breach> {
        check(history, LIMITS).into_iter().map(|violation| violation.what).collect()
    }

    fn holders(tokens: &[u64]) -> LockAnswer {
        LockAnswer::Holders { tokens: tokens.to_vec() }
    }

    #[test]
    fn accepts_histories_of_correct_systems() {
        let one = || acquire("a", 0).granted(1, 10);
        let renewed = renew("a", 1, 900).answered(LockAnswer::Renewed, 990);
        let mut short = renew("a", 1, 20).unknown();
        if let LockRequest::Renew { ttl_ms, .. } = &mut short.request {
            *ttl_ms = 100;
        }
        let histories = [
            (
                "one holder after the other",
                vec![
                    one(),
                    renew("a", 1, 500).answered(LockAnswer::Renewed, 510),
                    acquire("b", 600).answered(LockAnswer::NotGranted, 700),
                    release("a", 1, 900).answered(LockAnswer::Released, 910),
                    acquire("b", 905).granted(2, 950),
                    read(960).answered(holders(&[2]), 970),
                ],
            ),
            ("another holder after the TTL", vec![one(), acquire("b", 20).granted(2, 1000)]),
            ("the TTL counts from the renewal", vec![one(), renewed, acquire("b", 20).granted(2, 1900)]),
            (
                "a release that may take effect later",
                vec![one(), release("a", 1, 15).unknown(), acquire("b", 20).granted(2, 30)],
            ),
            (
                "a release of the owner that may take effect later",
                vec![one(), release_owner("a", 15).unknown(), acquire("b", 20).granted(2, 30)],
            ),
            (
                "shared holders",
                vec![acquire("a", 0).shared().granted(1, 10), acquire("b", 20).shared().granted(2, 30)],
            ),
            (
                // b's first request was applied before a's, and only its answer was lost.
                "a lost answer excuses an earlier token",
                vec![
                    acquire("b", 0).shared().unknown(),
                    acquire("a", 0).shared().granted(5, 10),
                    release("a", 5, 20).answered(LockAnswer::Released, 30),
                    acquire("b", 40).shared().granted(4, 50),
                ],
            ),
            ("lost after the TTL", vec![one(), renew("a", 1, 990).answered(LockAnswer::Lost, 1001)]),
            (
                "lost after a release",
                vec![
                    one(),
                    release("a", 1, 20).unknown(),
                    renew("a", 1, 500).answered(LockAnswer::Lost, 510),
                ],
            ),
            (
                "lost after a shorter TTL that may have taken effect",
                vec![one(), short, renew("a", 1, 500).answered(LockAnswer::Lost, 510)],
            ),
        ];
        for (what, history) in histories {
            assert_eq!(breaches(&history), [], "{what}");
        }
    }

    #[test]
    fn detects_two_holders() {
        let one = || acquire("a", 0).granted(1, 10);
        let renewed = renew("a", 1, 900).answered(LockAnswer::Renewed, 990);
        for history in [
            vec![one(), acquire("b", 20).granted(2, 30)],
            vec![one(), renewed, acquire("b", 20).granted(2, 1899)],
            vec![one(), release("a", 1, 15).failed(18), acquire("b", 20).granted(2, 30)],
            vec![acquire("a", 0).shared().granted(1, 10), acquire("b", 20).granted(2, 30)],
        ] {
            let found = breaches(&history);
            assert!(matches!(found[..], [Breach::HeldTwice { first: 1, second: 2, .. }, ..]), "{found:?}");
        }
    }

    #[test]
    fn clock_drift_shortens_guaranteed_holds() {
        let history = [acquire("a", 0).granted(1, 10), acquire("b", 20).granted(2, 990)];
        assert_eq!(check(&history, Limits { drift_ppm: 10_000 }), []);
        assert_eq!(check(&history, Limits { drift_ppm: 9_000 }).len(), 1);
    }

    #[test]
    fn detects_tokens_that_are_reused_or_go_back() {
        let then = |token, asked_ms| {
            breaches(&[
                acquire("a", 0).granted(5, 10),
                release("a", 5, 20).answered(LockAnswer::Released, 30),
                acquire("b", asked_ms).granted(token, 50),
            ])
        };
        assert!(matches!(then(5, 25)[..], [Breach::TokenGrantedTwice { token: 5, .. }, ..]));
        assert!(matches!(then(4, 40)[..], [Breach::TokenWentBack { token: 4, earlier: 5, .. }, ..]));
    }

    #[test]
    fn detects_a_renewal_after_a_newer_grant() {
        let found = breaches(&[
            acquire("a", 0).granted(1, 10),
            acquire("b", 20).granted(2, 2000),
            renew("a", 1, 2010).answered(LockAnswer::Renewed, 2020),
        ]);
        assert!(found.iter().any(|found| matches!(found, Breach::Outlived { token: 1, newer: 2, .. })));
    }

    #[test]
    fn detects_a_lost_grant() {
        for answer in [
            renew("a", 1, 500).answered(LockAnswer::Lost, 510),
            release("a", 1, 500).answered(LockAnswer::NotHeld, 510),
        ] {
            let found = breaches(&[acquire("a", 0).granted(1, 10), answer]);
            assert!(matches!(found[..], [Breach::Forgotten { token: 1, .. }, ..]), "{found:?}");
        }
    }

    #[test]
    fn detects_reads_that_miss_a_holder_or_return_a_released_one() {
        let missed = breaches(&[acquire("a", 0).granted(1, 10), read(20).answered(holders(&[]), 30)]);
        assert!(matches!(missed[..], [Breach::MissedHold { token: 1, .. }, ..]), "{missed:?}");
        let released = breaches(&[
            acquire("a", 0).granted(1, 10),
            release("a", 1, 20).answered(LockAnswer::Released, 30),
            read(40).answered(holders(&[1]), 50),
        ]);
        assert!(matches!(released[..], [Breach::SawReleased { token: 1, .. }, ..]), "{released:?}");
    }
}
