//! Long-waiting requests and failures of their members.

use super::*;

impl Net {
    /// Sends a request that waits much longer than the session timeout.
    fn wait(&mut self, at: MemberId) -> RequestId {
        let request = Request::Execute { group: G0, key: None, command: Bytes::from_static(b"wait:600000") };
        self.request_within(Duration::from_mins(10), at, request)
    }

    fn waiting(&self) -> usize {
        let leader = self.leader(G0).unwrap();
        self.nodes[&leader].engine.machine(G0).unwrap().waiting.len()
    }

    fn pass(&mut self, duration: Duration) {
        let until = self.now + duration;
        while self.now < until {
            self.tick();
        }
    }
}

#[test]
fn requests_of_a_crashed_member_stop_waiting_and_others_continue() {
    let mut net = Net::founded(&[0, 1, 2]);
    for ordinal in [0, 1, 2] {
        net.wait(member(ordinal));
    }
    net.pass(3 * net.settings.session_timeout);
    assert_eq!(net.waiting(), 3);
    let crashed = net.follower(G0);
    net.crash(crashed);
    let start = net.now;
    net.until("its request is abandoned", |net| net.waiting() == 2);
    assert!(net.now.saturating_sub(start) > net.settings.session_timeout / 2, "it could have restarted");
    net.pass(3 * net.settings.session_timeout);
    assert_eq!((net.waiting(), net.answers.len()), (2, 0));
}

#[test]
fn a_restarted_member_ends_its_earlier_requests() {
    let mut net = Net::founded(&[0, 1, 2]);
    let follower = net.follower(G0);
    net.wait(follower);
    net.crash(follower);
    net.restart(follower);
    assert_eq!(net.execute(follower, "a"), Ok("1".into()));
    assert_eq!(net.waiting(), 0);
}

#[test]
fn waiting_requests_add_few_log_entries() {
    let mut net = Net::founded(&[0, 1, 2]);
    for ordinal in [0, 1, 2].repeat(50) {
        net.wait(member(ordinal));
    }
    let last = |net: &Net| net.nodes[&member(0)].engine.raft(G0).unwrap().last().index.0;
    let before = last(&net);
    net.pass(Duration::from_mins(1));
    let written = last(&net) - before;
    // One entry per second for the time, and one per member in every quarter of the session timeout.
    assert!(written <= 60 + 3 * 24 + 10, "{written}");
    assert_eq!((net.waiting(), net.answers.len()), (150, 0));
}

#[test]
fn requests_keep_waiting_while_the_disk_is_almost_full() {
    let mut net = Net::founded(&[0, 1, 2]);
    for ordinal in [0, 1, 2] {
        net.wait(member(ordinal));
    }
    net.short_of_space = true;
    net.pass(3 * net.settings.session_timeout);
    assert_eq!((net.waiting(), net.answers.len()), (3, 0));
}

#[test]
fn cancellable_waits_of_a_silent_member_end_before_its_session() {
    let mut net = Net::founded(&[0, 1, 2]);
    for ordinal in [0, 1, 2] {
        net.wait(member(ordinal));
        net.begin(member(ordinal), &format!("wait:{}", crate::journal::CANCELLABLE_MS));
    }
    net.cut.insert(net.follower(G0));
    net.pass(net.settings.tick * (net.settings.raft.election_ticks + 2));
    assert_eq!((net.waiting(), net.answers.len()), (5, 0));
}

#[test]
fn waits_of_a_killed_member_end_at_once_unless_they_have_a_key() {
    let mut net = Net::founded(&[0, 1, 2]);
    let (leader, killed) = (net.leader(G0).unwrap(), net.follower(G0));
    net.wait(killed);
    net.begin_keyed(killed, "wait:600000", Some(Key { name: "key".into(), digest: [0; 16] }));
    net.crash(killed);
    net.run();
    assert_eq!(net.waiting(), 2, "only its connection was closed");
    net.nodes.get_mut(&leader).unwrap().engine.handle(net.now, Event::Gone { peer: killed });
    net.run();
    assert_eq!(net.waiting(), 1);
}
