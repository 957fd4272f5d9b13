//! Scenarios of StorageCluster.

mod faults;
mod life;
mod mysql;
mod placement;
mod tools;
mod uploads;

use std::time::Duration;

use super::Scenario;

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "files-leader-killed" = life::leader_killed, on_kind, by_default:
        "the leader of the naming service killed: uploads continue, and all files get all their copies";
    "files-faults" = faults::killed_and_flipped, on_kind, core:
        "each member killed during uploads, a byte flipped in a copy: every member returns all acknowledged files";
    "files-whole-life" = life::whole_life, on_kind, core:
        "files and an object survive a killed member, a wiped volume, growth and recreation; a SyncCluster is restored from it";
    "files-come-and-go" = placement::come_and_go, no_faults:
        "3→5→3 members under load: new members take their share, and every acknowledged file has three copies";
    "files-learners" = placement::learners, on_kind:
        "five of seven members vote; a learner is killed and loses its volume, and no file is lost";
    "files-replace-after" = placement::replace_after, on_kind, exclusive:
        "one of five members is down, and only then replaceAfter is set: the others get three copies of each file";
    "files-zones" = placement::zones, on_kind, exclusive, no_faults:
        "when hosts get zones, the two copies of every file move to different zones";
    "files-tools" = tools::with_tls, no_faults:
        "with the manual's commands, rclone and restic write to a bucket that requires TLS";
    "files-mysql" = mysql::copied:
        "the tables in a GaleraCluster follow the files; uploads continue while it is away, and it catches up";
};
