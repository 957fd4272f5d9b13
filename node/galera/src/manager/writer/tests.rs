use super::*;

const TICK: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Member {
    state: WriterState,
    /// None if its server does not run.
    route: Option<Route>,
    leaving: Option<Leaving>,
    /// Its manager neither decides nor answers.
    is_frozen: bool,
    /// Its causal reads do not end.
    lags: bool,
    /// Remove after 0.8: it is a candidate of 0.7.0, which accepts clients without waiting for its turn.
    is_released: bool,
}

struct Members {
    all: Vec<Member>,
    now: Instant,
}

impl Members {
    /// Member 0 is the writer.
    fn serving(count: usize) -> Self {
        let all = (0..count).map(|_| Member { route: Some(Route::Serve), ..Member::default() }).collect();
        let mut members = Self { all, now: Instant::now() };
        assert_eq!(members.accepting_after(3 * TICK), [0]);
        members
    }

    fn report(&self, ordinal: usize) -> PeerReport {
        let member = &self.all[ordinal];
        let writer = member.state.report(self.now);
        PeerReport {
            ordinal: ordinal.try_into().unwrap(),
            serves: member.route == Some(Route::Serve),
            takes_writers: writer.takes_writers || member.is_released,
            stands_by: writer.stands_by && !member.is_released,
            hands_over: writer.hands_over,
            ..PeerReport::default()
        }
    }

    fn decide(&mut self, own: usize) {
        let others = (0..self.all.len()).filter(|other| *other != own);
        let (silent, answering): (Vec<_>, Vec<_>) = others.partition(|other| self.all[*other].is_frozen);
        let reports: Vec<_> = answering.into_iter().map(|other| self.report(other)).collect();

        let member = &mut self.all[own];
        let view = View {
            ordinal: own.try_into().unwrap(),
            server_runs: member.route.is_some(),
            route: member.route.unwrap_or(Route::No),
            leaving: member.leaving,
            others: reports.iter().collect(),
            silent: silent.into_iter().map(|other| other.try_into().unwrap()).collect(),
        };
        if member.is_frozen || member.is_released {
            return;
        }
        if !member.lags {
            member.state.has_read(self.now);
        }
        member.state.update(self.now, &view);
    }

    /// The members that answer proxies with "serve".
    fn accepting(&self) -> Vec<usize> {
        let accepts = |ordinal: &usize| {
            let member = &self.all[*ordinal];
            member.is_released || (!member.is_frozen && member.state.report(self.now).route == Route::Serve)
        };
        (0..self.all.len()).filter(accepts).collect()
    }

    fn accepting_after(&mut self, time: Duration) -> Vec<usize> {
        let end = self.now + time;
        while self.now < end {
            self.now += TICK;
            (0..self.all.len()).for_each(|own| self.decide(own));
        }
        self.accepting()
    }
}

#[test]
fn the_next_writer_accepts_clients_only_after_a_read_that_began_after_the_crash() {
    let mut members = Members::serving(3);
    let before = members.now;
    members.all[1].lags = true;
    members.all[0].route = None;
    assert!(members.accepting_after(TICK).is_empty());
    assert!(!members.all[1].state.report(members.now).catches_up);

    members.all[1].state.has_read(before);
    assert!(members.accepting_after(SLOW_CATCH_UP).is_empty());
    assert!(members.all[1].state.report(members.now).catches_up);

    members.all[1].lags = false;
    assert_eq!(members.accepting_after(TICK), [1]);
}

#[test]
fn a_writer_that_fails_for_a_moment_loses_its_connections_before_another_takes_over() {
    let mut members = Members::serving(3);
    members.all[0].route = Some(Route::No);
    members.accepting_after(TICK);

    members.all[0].route = Some(Route::Serve);
    assert!(members.accepting_after(4 * TICK).is_empty());
    assert_eq!(members.accepting_after(2 * TICK), [1]);
    assert_eq!(members.all[0].state.report(members.now).route, Route::No);
}

#[test]
fn a_silent_writer_is_replaced_when_the_proxies_have_closed_its_connections() {
    let mut members = Members::serving(3);
    members.all[0].is_frozen = true;
    assert!(members.accepting_after(SILENT_DISCONNECTED_WITHIN).is_empty());
    assert_eq!(members.accepting_after(TICK), [1]);
}

#[test]
fn a_handover_ends_when_the_clients_have_left_or_were_disconnected() {
    for (seconds, is_used, response, accepting) in [
        (0, true, Route::Serve, vec![0]),
        (2, true, Route::Drain, vec![]),
        (2, false, Route::No, vec![1]),
        (5, true, Route::No, vec![]),
        (6, true, Route::No, vec![1]),
    ] {
        let mut members = Members::serving(3);
        members.all[0].route = Some(Route::Drain);
        members.all[0].leaving = Some(Leaving { since: Duration::from_secs(seconds), is_used });

        assert_eq!(members.accepting_after(2 * TICK), accepting, "{seconds} s, {is_used}");
        assert_eq!(members.all[0].state.report(members.now).route, response);
    }
}

/// Otherwise the clients would go to the released member first, and the next writer would not wait for their commits.
#[test]
fn a_member_leaves_the_role_to_a_later_candidate_of_the_last_release() {
    let mut members = Members::serving(3);
    members.all[2].is_released = true;
    assert_eq!(members.accepting_after(3 * TICK), [0, 2]);

    members.all[0].route = None;
    assert_eq!(members.accepting_after(3 * TICK), [2]);

    (members.all[2].is_released, members.all[2].route) = (false, None);
    assert_eq!(members.accepting_after(3 * TICK), [1]);
}

#[test]
fn a_writer_gives_way_to_an_earlier_candidate_of_the_last_release() {
    let mut members = Members::serving(3);
    members.all[0].route = None;
    assert_eq!(members.accepting_after(3 * TICK), [1]);

    members.all[0].is_released = true;
    assert_eq!(members.accepting_after(TICK), [0]);
}

/// Members fail, come back and decide in random order.
#[test]
fn there_is_at_most_one_writer_and_it_stays_for_as_long_as_it_serves() {
    let routes = [None, Some(Route::No), Some(Route::Disconnect), Some(Route::Serve), Some(Route::Serve)];
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut members = Members::serving(5);
        for _ in 0..300 {
            let own = random.usize(..members.all.len());
            if random.u8(..8) == 0 {
                members.all[own].route = routes[random.usize(..routes.len())];
            }
            let before = members.accepting();

            members.now += TICK / 4;
            members.decide(own);

            let has_clients =
                |member: &&Member| member.state.role == Role::Writer || member.state.is_closing(members.now);
            assert!(members.all.iter().filter(has_clients).count() <= 1, "seed {seed}");
            if before == [own] && members.all[own].route == Some(Route::Serve) {
                assert_eq!(members.accepting(), before, "seed {seed}");
            }
        }

        members.all.iter_mut().for_each(|member| member.route = Some(Route::Serve));
        assert_eq!(members.accepting_after(10 * TICK).len(), 1, "seed {seed}");
    }
}
