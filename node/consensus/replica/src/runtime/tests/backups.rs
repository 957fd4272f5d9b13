//! Saving all groups while clients write.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn all_groups_are_saved_at_one_point_in_time() {
    const CLIENTS: usize = 4;
    let data = TempDir::new().unwrap();
    let members = start_all(cluster_settings(3, data.path())).await;
    let acknowledged = [const { AtomicUsize::new(0) }; CLIENTS];
    // Each client writes its number to the groups in turn.
    let write = async |client: usize| {
        let handle = &members[client % 3].handle;
        for group in (0..GROUPS).cycle() {
            let word = Bytes::from(client.to_string());
            let key = crate::wire::Key { name: uuid::Uuid::new_v4().to_string(), digest: [0; 16] };
            let write = || handle.execute(GroupId(group), word.clone(), Some(key.clone()), LONG);
            until("a write succeeds", || async { write().await.ok() }).await;
            acknowledged[client].fetch_add(1, Ordering::SeqCst);
        }
    };
    let counts = || acknowledged.each_ref().map(|count| count.load(Ordering::SeqCst));
    let check = async {
        for member in members.iter().cycle().take(40) {
            let last = counts();
            let before = until("clients write", || async { Some(counts()).filter(|now| *now != last) }).await;
            let saved = member.handle.save().await.unwrap();
            for (digit, before) in (b'0'..).zip(before) {
                let count =
                    |group: usize| saved[group].state.iter().flatten().filter(|byte| **byte == digit).count();
                let (first, second) = (count(0), count(1));
                assert!((second..=second + 1).contains(&first), "no moment had {first} and {second}");
                assert!(first + second >= before, "{before} writes were acknowledged");
            }
        }
    };
    for member in &members {
        serves(member).await;
    }
    tokio::select! {
        _ = futures::future::join_all((0..CLIENTS).map(write)) => {}
        () = check => {}
    }
}
