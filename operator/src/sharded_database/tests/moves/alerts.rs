//! Long operations of a ShardedDatabase, for the tests of the alerts.

use quartet_client::{database::InstanceState, import, moves::Phase};
use serde_json::json;

use super::{Observed, Reason, ShardedDatabases, Store, running, shard};
use crate::{
    children::secrets::text,
    fixture::alerts::{Case, NONE, NOT_READY, Stories, Story, set_unready},
};

const GIB: u64 = 1 << 30;

fn report_move(seen: &mut Observed, (phase, copied_bytes): (Phase, u64)) {
    for report in &mut seen.moves.reports {
        (report.progress.phase, report.progress.copied_bytes) = (phase, copied_bytes);
    }
}

#[test]
fn alerts_of_a_shardeddatabase() {
    let mut stories = Stories::default();
    add_moves(&mut stories);
    add_imports(&mut stories);

    let Store { obj, seen } = Store::new();
    let serving = (obj, seen);
    for (name, alerts, pace) in
        [("a replica is copied", NONE, GIB), ("the copy of a replica stops", NOT_READY, 0)]
    {
        let case = Story { name, reason: Reason::StartingMembers, alerts };
        stories.add::<ShardedDatabases>(&case, &serving, |minute, seen| {
            set_unready(&mut seen.shards[0].members, 0);
            let replica = seen.shards[0].reports.get_mut(&0).unwrap();
            replica.state = InstanceState::Cloning;
            (replica.volume.size_bytes, replica.volume.free_bytes) = (1000 * GIB, 999 * GIB - minute * pace);
        });
    }
    stories.check::<ShardedDatabases>();
}

fn add_moves(stories: &mut Stories) {
    let mut store = Store::moving();
    store.seen.moves.next = vec![shard("store-g1-0", ["new", "new"], true)];
    store.reports(1, Phase::Copying).reconcile();
    let moving = (store.obj, store.seen);

    let moves: [Case<(Phase, u64)>; 4] = [
        ("a move copies", NONE, |minute| (Phase::Copying, minute * GIB)),
        ("a move stops copying", NOT_READY, |minute| (Phase::Copying, minute.min(20) * GIB)),
        ("a move compares much data", NONE, |_| (Phase::Comparing, 100 * GIB)),
        ("a move stops comparing", NOT_READY, |_| (Phase::Comparing, GIB)),
    ];
    for (name, alerts, progress) in moves {
        let case = Story { name, reason: Reason::Moving, alerts };
        stories.add::<ShardedDatabases>(&case, &moving, |minute, seen| report_move(seen, progress(minute)));
    }

    let alerts = &["QuartetMoveOrImportBlocked", "QuartetNotReady"];
    let case = Story { name: "a move fails", reason: Reason::MoveBlocked, alerts };
    stories.add::<ShardedDatabases>(&case, &moving, |_, seen| report_move(seen, (Phase::Failed, GIB)));

    let case = Story { name: "a replica is down during a move", reason: Reason::Moving, alerts: NOT_READY };
    stories.add::<ShardedDatabases>(&case, &moving, |minute, seen| {
        report_move(seen, (Phase::Copying, minute * GIB));
        set_unready(&mut seen.shards[0].members, 0);
    });
}

fn add_imports(stories: &mut Stories) {
    let (obj, mut seen) = running();
    seen.shards.truncate(1);
    let uri = text("postgres://user:password@old/app");
    seen.moves.import.secret =
        serde_json::from_value(json!({"metadata": {"name": "old"}, "data": {"uri": uri}})).unwrap();
    let mut store = Store { obj, seen };

    for (name, alerts, finish) in
        [("an import follows its source", NONE, false), ("an import does not finish", NOT_READY, true)]
    {
        let import = json!({"uriSecretRef": {"name": "old"}, "finish": finish});
        store
            .edit(&json!({"shards": 1, "sharding": [], "databases": [{"name": "app"}], "import": import}))
            .reconcile();

        let case = Story { name, reason: Reason::Importing, alerts };
        stories.add::<ShardedDatabases>(&case, &(store.obj.clone(), store.seen.clone()), |_, seen| {
            let (phase, lag_ms) = (import::Phase::Following, Some(200));
            seen.moves.import.progress =
                Some(import::Progress { phase, lag_ms, ..import::Progress::default() });
        });
    }
}
