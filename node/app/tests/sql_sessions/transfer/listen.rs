//! A listener gets the notifications of committed transactions, on the channels that it listens on.

use proptest::collection::vec;

use super::Cases;
use crate::client::Login;

const ROUNDS: usize = 15;
const LISTENER: &str = "(UN)?LISTEN (a|b|\"B\")|LISTEN a|UNLISTEN \\*|\
    BEGIN; (UN)?LISTEN a; (COMMIT|ROLLBACK)|BEGIN; LISTEN b; SAVEPOINT p; (UN)?LISTEN [ab]; ROLLBACK TO p; COMMIT";
const SENDER: &str = "BEGIN; (INSERT INTO hash1 \\(k\\) VALUES \\(1\\), \\(2\\), \\(3\\), \\(4\\); )?\
    (INSERT INTO plain DEFAULT VALUES; )?(NOTIFY (a|b|\"B\"), '[x-z]'; |SELECT pg_notify\\('a', 'é'\\); ){1,3}(COMMIT|COMMIT|ROLLBACK)";

pub(super) fn check(logins: &[Login; 2], cases: &mut Cases) {
    let mut pairs = logins.each_ref().map(|login| (login.connect(), login.connect()));
    let mut count = 0;
    for round in cases.take(ROUNDS, &(vec(LISTENER, 2), vec(SENDER, 3))) {
        let [ours, theirs] = pairs.each_mut().map(|(listener, sender)| {
            for sql in round.0.iter().map(String::as_str).chain(["LISTEN last"]) {
                listener.rows(sql);
            }
            for sql in round.1.iter().map(String::as_str).chain(["NOTIFY last"]) {
                sender.rows(sql);
            }
            let all = std::iter::repeat_with(|| listener.notification());
            all.take_while(|(channel, _)| channel != "last").collect::<Vec<_>>()
        });
        assert_eq!(ours, theirs, "{round:#?}");
        count += ours.len();
    }
    assert!(count > ROUNDS / 2, "only {count} notifications");
}
