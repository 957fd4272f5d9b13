//! Decides the next step of an instance. Pure: the same situation always gives the same step.

use quartet_topology::message::Duty;

/// State of the data on the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    Empty,
    /// A rewind failed or was interrupted, or the control file is missing. The data must be copied again.
    Broken,
    /// It was last used by a primary.
    Primary,
    Standby,
    /// A promotion was interrupted. The data may not be on its new timeline yet.
    Promoting,
    /// The volume returns errors. Nothing is started or replaced.
    Unreadable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    Down,
    /// The process exists, but does not serve: it is starting, or the fence hides it.
    Starting,
    Standby,
    Primary,
}

#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Situation {
    pub duty: Duty,
    pub data: Data,
    pub server: Server,
    /// The primary has made a checkpoint since its promotion. Before that, its control file contains the old timeline,
    /// so `pg_rewind` would do nothing, and the old primary would keep rows that no other instance has.
    pub rewindable: bool,
    /// The instance has not been able to stream from the primary for a while, or its server fails to start.
    pub stuck: bool,
    /// A rewind does not help: the data was rewound since it last streamed, or has another history.
    pub rewound: bool,
    /// The server runs with higher limits than its parameters have now. Standbys can follow only after the primary.
    pub lowers_limits: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Wait,
    /// Initialize the shard's first database, or restore it.
    Initialise,
    StartPrimary,
    StartStandby,
    Promote,
    /// Shut down and release the lease.
    Release,
    /// Shut down and keep the lease, to start again with new parameters.
    Restart,
    /// Kill PostgreSQL at once.
    Kill,
    Rewind,
    Clone,
}

pub fn decide(situation: &Situation) -> Step {
    let Situation { duty, data, server, rewindable, stuck, rewound, lowers_limits } = *situation;
    match (duty, server) {
        (Duty::Found, Server::Down) if data == Data::Empty => Step::Initialise,
        (Duty::Lead, Server::Down) => match data {
            Data::Primary => Step::StartPrimary,
            // If it were started as a primary, it would continue the timeline of the old primary.
            Data::Standby | Data::Promoting => Step::StartStandby,
            Data::Empty | Data::Broken | Data::Unreadable => Step::Wait,
        },
        (Duty::Lead, Server::Standby) => Step::Promote,
        (Duty::Lead, Server::Primary) if lowers_limits => Step::Restart,
        (Duty::Yield, _) => Step::Release,
        (Duty::Follow, Server::Primary) => Step::Kill,
        (Duty::Follow, Server::Starting) if data != Data::Standby => Step::Kill,
        (Duty::Follow, _) if data == Data::Standby && stuck && rewindable => {
            if rewound {
                Step::Clone
            } else {
                Step::Rewind
            }
        }
        (Duty::Follow, Server::Down) => match data {
            Data::Empty | Data::Broken | Data::Promoting => Step::Clone,
            Data::Primary if rewindable => Step::Rewind,
            Data::Primary | Data::Unreadable => Step::Wait,
            Data::Standby => Step::StartStandby,
        },
        // A running standby can report its WAL position and be promoted.
        (Duty::Wait, Server::Down) if data == Data::Standby => Step::StartStandby,
        // The fence pauses a primary without a lease.
        (Duty::Found | Duty::Lead | Duty::Follow | Duty::Wait, _) => Step::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUTIES: [Duty; 5] = [Duty::Wait, Duty::Found, Duty::Lead, Duty::Follow, Duty::Yield];
    const DATA: [Data; 6] =
        [Data::Empty, Data::Broken, Data::Primary, Data::Standby, Data::Promoting, Data::Unreadable];
    const SERVERS: [Server; 4] = [Server::Down, Server::Starting, Server::Standby, Server::Primary];

    fn follows(data: Data, server: Server) -> Situation {
        Situation {
            duty: Duty::Follow,
            data,
            server,
            rewindable: true,
            stuck: false,
            rewound: false,
            lowers_limits: false,
        }
    }

    fn all() -> impl Iterator<Item = Situation> {
        let flags = |n: u32| (n & 1 != 0, n & 2 != 0, n & 4 != 0);
        DUTIES.into_iter().flat_map(move |duty| {
            DATA.into_iter().flat_map(move |data| {
                SERVERS.into_iter().flat_map(move |server| {
                    (0..16).map(move |n| {
                        let (rewindable, stuck, rewound) = flags(n);
                        Situation {
                            duty,
                            data,
                            server,
                            rewindable,
                            stuck,
                            rewound,
                            lowers_limits: n & 8 != 0,
                        }
                    })
                })
            })
        })
    }

    #[test]
    fn only_an_assignment_makes_a_primary_or_replaces_data() {
        for situation in all() {
            let step = decide(&situation);
            if matches!(step, Step::StartPrimary | Step::Promote) {
                assert_eq!(situation.duty, Duty::Lead, "{situation:?}");
            }
            if matches!(step, Step::Rewind | Step::Clone) {
                assert_eq!(situation.duty, Duty::Follow, "{situation:?}");
                assert_ne!(situation.data, Data::Unreadable);
            }
            if step == Step::Initialise {
                assert_eq!((situation.duty, situation.data), (Duty::Found, Data::Empty));
            }
        }
    }

    #[test]
    fn an_old_primary_is_rewound_after_the_first_checkpoint_of_the_new_one() {
        let old = follows(Data::Primary, Server::Down);
        assert_eq!(decide(&Situation { rewindable: false, ..old }), Step::Wait);
        assert_eq!(decide(&old), Step::Rewind);
        assert_eq!(decide(&follows(Data::Primary, Server::Primary)), Step::Kill);
        assert_eq!(decide(&follows(Data::Primary, Server::Starting)), Step::Kill);
    }

    #[test]
    fn a_standby_that_cannot_stream_is_rewound_and_then_copied_again() {
        let standby = follows(Data::Standby, Server::Standby);
        assert_eq!(decide(&standby), Step::Wait);
        assert_eq!(decide(&Situation { stuck: true, ..standby }), Step::Rewind);
        assert_eq!(decide(&Situation { stuck: true, rewound: true, ..standby }), Step::Clone);
        assert_eq!(decide(&follows(Data::Broken, Server::Down)), Step::Clone);
        assert_eq!(decide(&Situation { stuck: true, server: Server::Down, ..standby }), Step::Rewind);
    }

    #[test]
    fn a_standby_is_promoted_and_never_started_as_a_primary() {
        let standby = Situation { duty: Duty::Lead, ..follows(Data::Standby, Server::Down) };
        assert_eq!(decide(&standby), Step::StartStandby);
        assert_eq!(decide(&Situation { data: Data::Promoting, ..standby }), Step::StartStandby);
        assert_eq!(decide(&Situation { server: Server::Standby, ..standby }), Step::Promote);
    }
}
