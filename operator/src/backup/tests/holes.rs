//! A database whose archive loses an object.

use quartet_client::backup::holes::{Hole, Holes};
use quartet_crds::conditions::Status;

use super::*;

const OBJECT: &str = "s3://backups/prod/a/demo-1a2b3c4d/binlog/10.11/20260101-00/17-*";
const FALLBACK: &str = "2026-01-01T00:20:00Z";
const MESSAGE: &str = "17-* is missing in the archive. Times after 2026-01-01T00:20:00Z need a new backup.";

/// An hour after its first backup, with an archive that reaches the present.
fn database() -> World {
    let mut world = World::new("backup", json!({}));
    world.reconcile(Plan::settled());
    world.report.revision = world.target().map(|target| target.revision);
    list(&mut world, backup::name("demo-1a2b3c4d", "2026-01-01T00:00:00Z".parse().unwrap()));
    world.now += SignedDuration::from_hours(1);
    assert_eq!(next_minute(&mut world).backed_up.unwrap().status, Status::True);
    world
}

fn list(world: &mut World, name: String) {
    let started_at = backup::parse_name(&name).unwrap().1;
    let summary = Summary { name, started_at, completed_at: world.now, bytes: 1 };
    let catalog = world.report.catalog.get_or_insert(Catalog { listed_at: world.now, backups: Vec::new() });
    catalog.backups.insert(0, summary);
}

fn lose_object(world: &mut World) {
    let hole = Hole { object: OBJECT.into(), until: "2026-01-01T00:20:00.7Z".parse().unwrap() };
    world.report.holes =
        Holes { after: [(world.status.backups[0].name.clone(), hole)].into(), is_pending: false };
}

fn next_minute(world: &mut World) -> Decision {
    world.now += SignedDuration::from_mins(1);
    world.report.archive.until = Some(world.now);
    let (_, decision) = world.reconcile(Plan::settled());
    let failed = decision.backed_up.as_ref().filter(|condition| condition.reason == Reason::BackupFailed);
    let message = failed.map(|condition| crate::backup::schedule::without_remarks(&condition.message));
    world.problem = message.map(|message| (Reason::BackupFailed, message.to_owned()));
    decision
}

#[track_caller]
fn assert_shows_hole(decision: &Decision) {
    let condition = decision.backed_up.as_ref().unwrap();
    assert!(condition.status == Status::False && condition.message.contains(MESSAGE), "{condition:?}");
    assert_eq!(json!(decision.status.restorable_until), FALLBACK);
}

#[test]
fn a_hole_ends_the_offer_until_a_new_backup_is_listed_and_is_then_an_event() {
    let mut world = database();
    lose_object(&mut world);
    let decision = next_minute(&mut world);
    assert_shows_hole(&decision);

    let name = decision.start.unwrap().1.name;
    world.report.ended = Some(Ended { name, error: Some("AccessDenied".into()) });
    let decision = next_minute(&mut world);
    assert_shows_hole(&decision);
    assert!(decision.backed_up.unwrap().message.ends_with("failed: AccessDenied"));

    let name = next_minute(&mut world).start.unwrap().1.name;
    list(&mut world, name);
    let note = format!(
        "{OBJECT} is missing in the archive. Times between {FALLBACK} and {} cannot be restored.",
        world.now
    );
    // The newest point is from before the new backup.
    assert_eq!(json!(world.reconcile(Plan::settled()).1.status.restorable_until), FALLBACK);
    for _ in 0..5 {
        let Decision { backed_up, start, events, status, .. } = next_minute(&mut world);
        assert_eq!((backed_up.unwrap().status, start), (Status::True, None));
        assert_eq!(json!(status.backups[1].restorable_until), FALLBACK);
        assert_eq!(status.restorable_until.unwrap().0, world.now);
        assert!(events.contains(&(true, "ArchiveIncomplete", note.clone())), "{events:?}");
    }

    // Retention has removed the first backup, and the member has not noticed yet.
    world.report.catalog.as_mut().unwrap().backups.pop();
    assert_eq!(next_minute(&mut world).events, []);
}

#[test]
fn a_hole_stays_through_a_restart_of_the_member_and_ends_when_the_object_is_back() {
    let mut world = database();
    world.spec.paused = true;
    lose_object(&mut world);
    assert_shows_hole(&next_minute(&mut world));

    let catalog = world.report.catalog.take();
    world.report.holes = Holes::default();
    assert_shows_hole(&next_minute(&mut world));
    world.report.catalog = catalog;
    world.report.holes.is_pending = true;
    assert_shows_hole(&next_minute(&mut world));

    world.report.holes = Holes::default();
    let decision = next_minute(&mut world);
    assert_eq!(decision.backed_up.unwrap().status, Status::True);
    assert_eq!(decision.status.restorable_until.unwrap().0, world.now);
}
