use super::*;

const ME: MemberId = MemberId { ordinal: 0, incarnation: 1 };
const PEER: MemberId = MemberId { ordinal: 1, incarnation: 2 };
const TIMEOUT: Duration = Duration::from_secs(5);

fn requests() -> Requests {
    Requests::new(ME, 3, 3)
}

fn begin(requests: &mut Requests, id: u64) -> u64 {
    let request = Request::Execute { group: GroupId(0), key: None, command: Bytes::new() };
    requests.begin(Duration::ZERO, RequestId(id), TIMEOUT, request, 2).unwrap()
}

#[test]
fn a_request_that_was_never_sent_is_unavailable() {
    let mut requests = requests();
    let sequence = begin(&mut requests, 1);
    assert!(matches!(requests.route(Duration::ZERO, sequence, Leader::Unknown), Step::Wait));
    assert_eq!(requests.due(TIMEOUT).0, vec![(RequestId(1), Err(Failure::Unavailable))]);
}

#[test]
fn a_request_that_was_sent_has_an_unknown_outcome() {
    let mut requests = requests();
    let sequence = begin(&mut requests, 1);
    assert!(matches!(requests.route(Duration::ZERO, sequence, Leader::There(PEER)), Step::Forward { .. }));
    assert_eq!(requests.due(TIMEOUT).0, vec![(RequestId(1), Err(Failure::Unknown))]);
}

fn forward(requests: &mut Requests, sequence: u64) -> u64 {
    let step = requests.route(Duration::ZERO, sequence, Leader::There(PEER));
    let Step::Forward { message: PeerMessage::Forward { id, .. }, .. } = step else {
        panic!("the request was not forwarded");
    };
    id
}

#[test]
fn a_request_refused_in_every_attempt_is_unavailable() {
    let mut requests = requests();
    let sequence = begin(&mut requests, 1);
    for _ in 0..2 {
        let id = forward(&mut requests, sequence);
        assert_eq!(requests.receive_reply(Duration::ZERO, id, Err(Failure::Unavailable)), None);
    }
    assert_eq!(requests.due(TIMEOUT).0, vec![(RequestId(1), Err(Failure::Unavailable))]);
    assert!(requests.forwards.is_empty());
}

#[test]
fn a_refused_attempt_does_not_decide_about_other_attempts() {
    for failure in [Failure::Full, Failure::NoSpace, Failure::Unavailable] {
        let mut requests = requests();
        let sequence = begin(&mut requests, 1);
        let _lost = forward(&mut requests, sequence);
        let refused = forward(&mut requests, sequence);
        for _ in 0..2 {
            // The network may duplicate the reply.
            assert_eq!(requests.receive_reply(Duration::ZERO, refused, Err(failure)), None);
        }
        assert_eq!(requests.due(TIMEOUT).0, vec![(RequestId(1), Err(Failure::Unknown))]);
        assert!(requests.forwards.is_empty());
    }
}

#[test]
fn the_refusal_of_a_single_attempt_is_reported() {
    let cases = [
        (Failure::Full, Failure::Full),
        (Failure::NoSpace, Failure::NoSpace),
        (Failure::NotMember, Failure::Unavailable),
    ];
    for (failure, reported) in cases {
        let mut requests = requests();
        let sequence = begin(&mut requests, 1);
        let id = forward(&mut requests, sequence);
        let answer = requests.receive_reply(Duration::ZERO, id, Err(failure));
        assert_eq!(answer, Some((RequestId(1), Err(reported))));
    }
}

#[test]
fn a_refused_request_is_retried_soon() {
    let mut requests = requests();
    let sequence = begin(&mut requests, 1);
    assert_eq!(requests.refused(Duration::ZERO, sequence, Failure::Unavailable), None);
    assert_eq!(requests.due(RESEND_FIRST / 10), (vec![], vec![sequence]));
}

#[test]
fn a_leader_proposes_a_command_once_per_term() {
    let mut requests = requests();
    let sequence = begin(&mut requests, 1);
    let mut here = |term| requests.route(Duration::ZERO, sequence, Leader::Here(Term(term)));
    assert!(matches!(here(1), Step::Propose { .. }));
    assert!(matches!(here(1), Step::Wait));
    assert!(matches!(here(2), Step::Propose { .. }));
}

#[test]
fn request_numbers_differ_between_runs() {
    let mut runs = [Requests::new(ME, 3, 3), Requests::new(ME, 4, 4)];
    let [first, second] = runs.each_mut().map(|requests| begin(requests, 1));
    assert_ne!(first, second);
}

#[test]
fn slots_are_reused_with_a_higher_sequence_number() {
    let mut requests = requests();
    let first = begin(&mut requests, 1);
    assert!(requests.finish(first, Ok(Bytes::new())).is_some());
    let second = begin(&mut requests, 2);
    assert!(second > first);
    let Step::Propose { command_id, .. } = requests.route(Duration::ZERO, second, Leader::Here(Term(1)))
    else {
        panic!("the command was not proposed");
    };
    assert_eq!((command_id.slot, command_id.sequence, command_id.boots), (0, second, 3));
}

#[test]
fn too_many_requests_are_refused() {
    let mut requests = requests();
    begin(&mut requests, 1);
    begin(&mut requests, 2);
    let request = Request::Query { group: GroupId(0), query: Bytes::new() };
    assert_eq!(requests.begin(Duration::ZERO, RequestId(3), TIMEOUT, request, 2), None);
}
