use std::time::Duration;

use super::LONG;
use crate::decide::waits::{DOUBLINGS_MAX, IDLE_LIMIT, Remedy, STUCK_DONOR_LIMIT, Stage, Wait};

const STAGES: [Stage; 8] = [
    Stage::NoServer,
    Stage::Starting,
    Stage::Silent,
    Stage::Outside,
    Stage::Joining,
    Stage::Desynced,
    Stage::DesyncedAndRefusing,
    Stage::Synced,
];

#[test]
fn every_wait_without_progress_ends_unless_a_session_wants_it() {
    for stage in STAGES {
        for (transfers, is_held) in [(false, false), (false, true), (true, false), (true, true)] {
            let Some(wait) = Wait::of(stage, transfers, is_held) else {
                assert_eq!((stage, transfers), (Stage::Outside, false));
                continue;
            };

            for (stalls, is_alone) in [(0, false), (0, true), (u32::MAX, false)] {
                assert_eq!(wait.remedy(Duration::ZERO, stalls, is_alone), None, "{wait:?} advances");

                let is_wanted = is_held && !transfers && matches!(stage, Stage::Desynced | Stage::Joining);
                assert_eq!(wait.remedy(LONG, stalls, is_alone).is_none(), is_wanted, "{stage:?} {wait:?}");
            }
        }
    }
}

#[test]
fn a_donor_that_refuses_queries_restarts_as_soon_as_it_sends_nothing() {
    let remedy = |transfers| {
        Wait::of(Stage::DesyncedAndRefusing, transfers, false)?.remedy(
            STUCK_DONOR_LIMIT,
            DOUBLINGS_MAX,
            false,
        )
    };

    assert_eq!((remedy(false), remedy(true)), (Some(Remedy::Restart), None));
}

#[test]
fn the_next_attempt_gets_more_time() {
    assert_eq!(Wait::Receiving.remedy(IDLE_LIMIT, 0, false), Some(Remedy::EndTransfer));
    assert_eq!(Wait::Receiving.remedy(IDLE_LIMIT, 1, false), None);
    assert_eq!(Wait::Receiving.remedy(IDLE_LIMIT * 2, 1, false), Some(Remedy::EndTransfer));
}
