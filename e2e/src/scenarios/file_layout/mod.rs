//! Where a StorageCluster keeps its copies while members come and go, and the copy of its metadata in MySQL.

mod members;
mod mysql;
mod uploads;

use std::time::Duration;

use super::Scenario;

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "files-come-and-go" = members::come_and_go, within_mins(15):
        "3→5→3 members under load: new members take their share, and every acknowledged file has three copies";
    "files-learners" = members::learners, on_kind, within_mins(15):
        "five of seven members vote; a learner is killed and loses its volume, and no file is lost";
    "files-zones" = members::zones, on_kind, exclusive:
        "when hosts get zones, the two copies of every file move to different zones";
    "files-mysql" = mysql::copied, within_mins(15):
        "the tables in a GaleraCluster follow the files; uploads continue while it is away, and it catches up";
};
