//! The sessions of browsers. They are only in memory, so a restart ends them.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

pub(crate) const SESSION: Duration = Duration::from_hours(12);
/// A further login ends the oldest session.
const SESSIONS_MAX: usize = 1000;

#[derive(Default)]
pub(crate) struct Sessions(Mutex<OpenSessions>);

#[derive(Default)]
struct OpenSessions {
    /// The token with which they have logged in.
    token: String,
    /// When each session expires, by its ID.
    ends: HashMap<String, Instant>,
}

impl Sessions {
    /// Returns the ID of a new session. `token`: the console's current token.
    pub(crate) fn begin(&self, token: &str) -> String {
        let mut open = self.of_token(token);
        if open.ends.len() >= SESSIONS_MAX
            && let Some(oldest) = open.ends.iter().min_by_key(|(_, end)| **end).map(|(id, _)| id.clone())
        {
            open.ends.remove(&oldest);
        }

        let id = Uuid::new_v4().simple().to_string();
        open.ends.insert(id.clone(), Instant::now() + SESSION);
        id
    }

    pub(crate) fn is_open(&self, id: &str, token: &str) -> bool {
        self.of_token(token).ends.get(id).is_some_and(|end| *end > Instant::now())
    }

    pub(crate) fn end(&self, id: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).ends.remove(id);
    }

    /// A new token ends all sessions.
    fn of_token(&self, token: &str) -> MutexGuard<'_, OpenSessions> {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if open.token != token {
            *open = OpenSessions { token: token.to_owned(), ends: HashMap::new() };
        }
        open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_session_ends_with_a_logout_its_expiry_or_a_new_token() {
        let sessions = Sessions::default();
        let [left, kept] = [(); 2].map(|()| sessions.begin("one"));
        sessions.end(&left);
        assert!(!sessions.is_open(&left, "one") && sessions.is_open(&kept, "one"));

        tokio::time::advance(SESSION).await;
        assert!(!sessions.is_open(&kept, "one"));

        let earlier = sessions.begin("one");
        assert!(!sessions.is_open(&earlier, "two"));
        assert!(!sessions.is_open(&earlier, "one"), "the earlier token brings no session back");
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_beyond_the_limit_ends_the_oldest_session() {
        let sessions = Sessions::default();
        let oldest = sessions.begin("one");
        tokio::time::advance(Duration::from_secs(1)).await;
        let others: Vec<_> = (0..SESSIONS_MAX).map(|_| sessions.begin("one")).collect();

        assert!(!sessions.is_open(&oldest, "one"));
        assert!(others.iter().all(|id| sessions.is_open(id, "one")));
    }
}
