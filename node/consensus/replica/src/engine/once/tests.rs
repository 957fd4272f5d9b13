use prost::Message as _;

use super::*;

const LIFETIME_MS: u64 = 1000;
const KEYS_MAX: usize = 2;

fn member(ordinal: u16) -> MemberId {
    MemberId { ordinal, incarnation: u128::from(ordinal) + 100 }
}

fn once() -> Once {
    let mut once = Once::default();
    once.keep_members(&[member(0), member(1)].into());
    once
}

fn at(index: u64) -> At {
    At { index: Index(index), time: LogTime(index) }
}

fn at_time(index: u64, time_ms: u64) -> At {
    At { index: Index(index), time: LogTime(time_ms) }
}

fn from(ordinal: u16, slot: u32, sequence: u64) -> Envelope {
    let command_id = CommandId { member: member(ordinal), boots: 1, slot, sequence };
    Envelope { command_id, key: None, command: Bytes::new() }
}

impl Envelope {
    fn keyed(mut self, name: &str, digest: u8) -> Self {
        self.key = Some(Key { name: name.into(), digest: [digest; 16] });
        self
    }

    fn in_run(mut self, boots: u64) -> Self {
        self.command_id.boots = boots;
        self
    }
}

fn answer(body: &'static str) -> Answer {
    Answer { body: Bytes::from_static(body.as_bytes()), decided: true }
}

fn known(body: &'static str) -> Begin {
    Begin::Known(Ok(Bytes::from_static(body.as_bytes())))
}

#[test]
fn a_repeated_request_gets_the_first_answer() {
    let mut once = once();
    let command = from(0, 0, 1);
    assert_eq!(once.begin(at(1), &command, KEYS_MAX), Begin::Apply);
    assert_eq!(once.begin(at(2), &command, KEYS_MAX), Begin::Pending);
    assert_eq!(once.settle(at(3), Index(1), &answer("done"), LIFETIME_MS), vec![command.command_id]);
    assert_eq!(once.begin(at(4), &command, KEYS_MAX), known("done"));
}

#[test]
fn earlier_requests_of_a_slot_are_stale() {
    let mut once = once();
    assert_eq!(once.begin(at(1), &from(0, 0, 5), KEYS_MAX), Begin::Apply);
    assert_eq!(once.begin(at(2), &from(0, 0, 9), KEYS_MAX), Begin::Apply);
    assert_eq!(once.begin(at(3), &from(0, 0, 5), KEYS_MAX), Begin::Stale);
    assert_eq!(once.begin(at(4), &from(0, 1, 5), KEYS_MAX), Begin::Apply, "slots are independent");
}

#[test]
fn a_restart_of_a_member_ends_its_earlier_sessions() {
    let mut once = once();
    assert_eq!(once.begin(at(1), &from(0, 0, 7), KEYS_MAX), Begin::Apply);
    assert_eq!(once.begin(at(2), &from(0, 0, 1).in_run(2), KEYS_MAX), Begin::Apply);
    assert_eq!(once.begin(at(3), &from(0, 0, 8), KEYS_MAX), Begin::Stale);
}

#[test]
fn only_members_have_sessions() {
    let mut once = once();
    assert_eq!(once.begin(at(1), &from(2, 0, 1), KEYS_MAX), Begin::Stale);
    once.keep_members(&[member(1), member(2)].into());
    assert_eq!(once.begin(at(2), &from(2, 0, 1), KEYS_MAX), Begin::Apply);
    assert_eq!(once.begin(at(3), &from(0, 0, 1), KEYS_MAX), Begin::Stale);
}

#[test]
fn a_key_returns_the_first_answer_in_any_session() {
    let mut once = once();
    assert_eq!(once.begin(at(1), &from(0, 0, 1).keyed("k", 1), KEYS_MAX), Begin::Apply);
    assert_eq!(once.begin(at(2), &from(1, 0, 1).keyed("k", 1), KEYS_MAX), Begin::Pending);
    let commands = once.settle(at(3), Index(1), &answer("done"), LIFETIME_MS);
    assert_eq!(commands, vec![from(0, 0, 1).command_id, from(1, 0, 1).command_id]);
    assert_eq!(once.begin(at(4), &from(1, 1, 2).keyed("k", 1), KEYS_MAX), known("done"));
}

#[test]
fn a_key_is_refused_for_another_request() {
    let mut once = once();
    assert_eq!(once.begin(at(1), &from(0, 0, 1).keyed("k", 1), KEYS_MAX), Begin::Apply);
    let reused = Begin::Known(Err(Failure::KeyReused));
    assert_eq!(once.begin(at(2), &from(0, 1, 2).keyed("k", 2), KEYS_MAX), reused);
    assert_eq!(once.begin(at(3), &from(0, 1, 2).keyed("k", 2), KEYS_MAX), reused, "second attempt");
}

#[test]
fn a_key_expires_after_its_lifetime() {
    let mut once = once();
    assert_eq!(once.begin(at_time(1, 0), &from(0, 0, 1).keyed("k", 1), KEYS_MAX), Begin::Apply);
    once.settle(at_time(1, 100), Index(1), &answer("first"), LIFETIME_MS);
    assert_eq!(once.begin(at_time(2, 1099), &from(0, 0, 2).keyed("k", 1), KEYS_MAX), known("first"));
    assert_eq!(once.begin(at_time(3, 1100), &from(0, 0, 3).keyed("k", 1), KEYS_MAX), Begin::Apply);
}

#[test]
fn new_keys_are_refused_when_the_table_is_full() {
    let mut once = once();
    assert_eq!(once.begin(at(1), &from(0, 0, 1).keyed("a", 1), KEYS_MAX), Begin::Apply);
    assert_eq!(once.begin(at(2), &from(0, 1, 2).keyed("b", 1), KEYS_MAX), Begin::Apply);
    let full = Begin::Known(Err(Failure::Full));
    assert_eq!(once.begin(at(3), &from(0, 2, 3).keyed("c", 1), KEYS_MAX), full);
}

#[test]
fn a_ticket_is_abandoned_when_the_last_member_waiting_for_it_expires() {
    let mut once = once();
    let commands = [from(0, 0, 1).keyed("k", 1), from(1, 0, 1).keyed("k", 1), from(1, 1, 2), from(1, 2, 3)];
    for (index, command) in (1..).zip(&commands) {
        once.begin(at(index), command, KEYS_MAX);
        once.extend_session(
            &command.command_id,
            LogTime(if command.command_id.member == member(0) { 100 } else { 200 }),
        );
    }
    once.settle(at(5), Index(4), &answer("done"), LIFETIME_MS);
    let restored = Once::decode(OnceWire::decode(&*once.encode().encode_to_vec()).unwrap()).unwrap();
    for mut once in [once, restored] {
        assert_eq!([100, 199].map(|now| once.abandoned(LogTime(now))), [vec![], vec![]]);
        assert_eq!(once.abandoned(LogTime(200)), [Index(1), Index(3)]);
        assert_eq!(once.abandoned(LogTime(300)), [], "each ticket is reported once");
    }
}

#[test]
fn a_new_request_abandons_the_previous_one_of_its_slot_unless_it_has_a_key() {
    let mut once = once();
    for (index, command) in (1..).zip([from(0, 0, 1), from(0, 1, 2).keyed("k", 1)]) {
        once.begin(at(index), &command, KEYS_MAX);
        once.extend_session(&command.command_id, LogTime(1000));
    }
    assert_eq!(once.abandoned(LogTime(2)), []);
    once.begin(at(3), &from(0, 0, 3), KEYS_MAX);
    once.begin(at(4), &from(0, 1, 4), KEYS_MAX);
    assert_eq!(once.abandoned(LogTime(4)), [Index(1)]);
}

#[test]
fn a_restart_or_removal_of_a_member_abandons_its_tickets() {
    let mut once = once();
    for (index, command) in (1..).zip([from(0, 0, 1), from(1, 0, 1)]) {
        once.begin(at(index), &command, KEYS_MAX);
        once.extend_session(&command.command_id, LogTime(1000));
    }
    assert_eq!(once.begin(at(3), &from(0, 0, 2).in_run(2), KEYS_MAX), Begin::Apply);
    assert_eq!(once.abandoned(LogTime(3)), [Index(1)]);
    once.keep_members(&[member(0)].into());
    assert_eq!(once.abandoned(LogTime(4)), [Index(2)]);
}

#[test]
fn a_refusal_is_not_stored_under_the_key() {
    let mut once = once();
    assert_eq!(once.begin(at(1), &from(0, 0, 1).keyed("k", 1), KEYS_MAX), Begin::Apply);
    let refusal = Answer { body: Bytes::from_static(b"full"), decided: false };
    once.settle(at(1), Index(1), &refusal, LIFETIME_MS);
    assert_eq!(once.begin(at(2), &from(0, 0, 2).keyed("k", 1), KEYS_MAX), Begin::Apply);
}

#[test]
fn a_snapshot_contains_pending_and_settled_commands() {
    let mut before = once();
    before.begin(at(1), &from(0, 0, 1).keyed("done", 1), KEYS_MAX);
    before.settle(at(1), Index(1), &answer("first"), LIFETIME_MS);
    before.begin(at(2), &from(0, 1, 2).keyed("pending", 2), KEYS_MAX);
    let mut after = Once::decode(OnceWire::decode(&*before.encode().encode_to_vec()).unwrap()).unwrap();
    assert_eq!(after.begin(at(3), &from(0, 0, 1).keyed("done", 1), KEYS_MAX), known("first"));
    assert_eq!(after.begin(at(4), &from(1, 0, 1).keyed("pending", 2), KEYS_MAX), Begin::Pending);
    let commands = after.settle(at(5), Index(2), &answer("late"), LIFETIME_MS);
    assert_eq!(commands, vec![from(0, 1, 2).command_id, from(1, 0, 1).command_id]);
    assert_eq!(after.encode().encode_to_vec(), {
        before.begin(at(3), &from(0, 0, 1).keyed("done", 1), KEYS_MAX);
        before.begin(at(4), &from(1, 0, 1).keyed("pending", 2), KEYS_MAX);
        before.settle(at(5), Index(2), &answer("late"), LIFETIME_MS);
        before.encode().encode_to_vec()
    });
}
