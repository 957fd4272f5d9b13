use super::*;

const START: SlotCommand = SlotCommand::Start(Lsn(0));
const CREATE: SlotCommand = SlotCommand::Create { temporary: false };
const FIRST: Keeper = Keeper { term: 1, since_term: 0 };
const SECOND: Keeper = Keeper { term: 2, since_term: 0 };

fn original() -> Slot {
    Slot {
        incarnation: 1,
        history: "7-1".into(),
        end: Lsn(100),
        exists: true,
        confirmed: Lsn(100),
        ..Slot::default()
    }
}

fn started() -> Record {
    let created = Record::default().after(CREATE, &Slot { exists: false, ..original() }, Some(FIRST), false);
    created.after(START, &Slot { end: Lsn(200), ..original() }, Some(FIRST), true)
}

/// The first timeline has ended at 500.
fn copy() -> Slot {
    let earlier = vec![("7-1".into(), Lsn(500))];
    Slot {
        incarnation: 2,
        history: "7-2".into(),
        earlier,
        end: Lsn(900),
        is_failover: true,
        is_copy: true,
        ..original()
    }
}

#[test]
fn a_stream_continues_on_a_copy_and_only_its_start_records_the_new_timeline() {
    for command in [CREATE, SlotCommand::Alter] {
        assert_eq!(started().after(command, &copy(), Some(SECOND), true), started());
    }
    let continued = started().after(SlotCommand::Start(Lsn(500)), &copy(), Some(SECOND), true);
    assert_eq!(continued.origin, "7-2 0/64");
    assert_eq!(continued.protection, "2 2 0/C8");
}

#[test]
fn a_copy_is_refused_without_each_part_of_the_proof() {
    let is_lost =
        |record: &Record, command, slot: &Slot, keeper| record.after(command, slot, keeper, true).is_lost();

    assert!(is_lost(&started(), SlotCommand::Start(Lsn(501)), &copy(), Some(SECOND)));
    assert!(is_lost(&started(), START, &copy(), None));
    assert!(is_lost(&started(), START, &copy(), Some(Keeper { since_term: 2, ..SECOND })));
    assert!(is_lost(&Record { protection: String::new(), ..started() }, START, &copy(), Some(SECOND)));
    for (why, slot) in [
        ("created again with SQL", Slot { confirmed: Lsn(600), ..copy() }),
        ("a copy of an earlier slot of that name", Slot { confirmed: Lsn(99), ..copy() }),
        ("it was read before it was protected", Slot { earlier: vec![("7-1".into(), Lsn(199))], ..copy() }),
        ("another history", Slot { earlier: vec![("8-1".into(), Lsn(500))], ..copy() }),
        ("missing", Slot { history: "7-2".into(), earlier: copy().earlier, ..Slot::default() }),
    ] {
        assert!(is_lost(&started(), START, &slot, Some(SECOND)), "{why}");
    }
}

#[test]
fn the_same_timeline_is_refused_on_another_primary_and_after_a_forced_return() {
    let twin = Slot { incarnation: 2, ..original() };
    let released = Record { writer: String::new(), ..started() };
    assert!(!released.continues(&twin, SECOND));
    assert!(started().after(CREATE, &Slot { exists: false, ..twin }, None, false).is_lost());

    assert!(!started().continues(&original(), Keeper { term: 3, since_term: 3 }));
    let paused = Keeper { term: 3, ..FIRST };
    assert!(started().continues(&original(), paused));
}

#[test]
fn a_start_without_protection_removes_it() {
    let unprotected = Record { protection: String::new(), ..started() };
    assert_eq!(started().after(START, &original(), None, false), unprotected);
    assert_eq!(started().after(START, &original(), Some(FIRST), false), unprotected);
}

#[test]
fn a_copy_without_a_record_continues_only_if_it_never_had_one() {
    let unseen = Record::default();
    assert_eq!(unseen.after(CREATE, &copy(), Some(SECOND), true), unseen);
    assert_eq!(unseen.after(SlotCommand::Start(Lsn(500)), &copy(), Some(SECOND), true).origin, "7-2 0/0");

    assert!(unseen.after(SlotCommand::Start(Lsn(501)), &copy(), Some(SECOND), true).is_lost());
    assert!(unseen.after(START, &copy(), None, true).is_lost());
    assert!(!unseen.continues(&copy(), Keeper { since_term: 2, ..SECOND }));
    let dropped = Record { serial: 3, ..Record::default() };
    assert!(!dropped.continues(&copy(), SECOND));
}

#[test]
fn a_slot_survives_a_promotion_only_if_its_copy_would_be_admitted() {
    let on_replica = Slot { incarnation: 2, end: Lsn(200), is_failover: true, is_copy: true, ..original() };
    assert!(started().survives_promotion(&on_replica, FIRST));
    assert!(Record::default().survives_promotion(&on_replica, FIRST));

    let unprotected = Record { protection: String::new(), ..started() };
    assert!(!unprotected.survives_promotion(&on_replica, FIRST));
    let of_earlier_slot = Slot { confirmed: Lsn(99), ..on_replica.clone() };
    assert!(!started().survives_promotion(&of_earlier_slot, FIRST));
    assert!(!started().survives_promotion(&Slot { end: Lsn(199), ..on_replica }, FIRST));
}
