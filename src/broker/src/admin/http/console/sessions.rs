//! The sessions of console users, in the memory of one broker.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_security::Principal;
use strandline_security::sasl::Mechanism;
use strandline_types::sync::Mutex;

/// Beyond a limit, the oldest session ends.
const MAX_SESSIONS: usize = 4096;
const MAX_SESSIONS_OF_USER: usize = 32;

#[derive(Clone)]
pub(in crate::admin::http) struct ConsoleSession {
    pub principal: Principal,
    /// The listener and the mechanism that have accepted the user.
    pub listener: Arc<str>,
    pub mechanism: Mechanism,
    /// Changes with the user's stored password.
    pub credential_version: u64,
    pub began: Instant,
    pub lifetime: Duration,
}

impl ConsoleSession {
    fn has_expired(&self) -> bool {
        self.began.elapsed() >= self.lifetime
    }
}

/// By a random id, which is the value of a cookie.
#[derive(Default)]
pub(super) struct Sessions(Mutex<HashMap<u128, ConsoleSession>>);

impl Sessions {
    pub fn begin(&self, session: ConsoleSession) -> u128 {
        let mut all = self.0.lock();
        all.retain(|_, known| !known.has_expired());
        let is_own = |known: &ConsoleSession| known.principal == session.principal;
        let has_many = all.values().filter(|known| is_own(known)).count() >= MAX_SESSIONS_OF_USER;
        let candidates = all.iter().filter(|(_, known)| {
            if has_many {
                is_own(known)
            } else {
                all.len() >= MAX_SESSIONS
            }
        });
        if let Some((&oldest, _)) = candidates.min_by_key(|(_, known)| known.began) {
            all.remove(&oldest);
        }
        let id = rand::random();
        all.entry(id).insert_entry(session);
        id
    }

    pub fn get(&self, id: u128) -> Option<ConsoleSession> {
        self.0
            .lock()
            .get(&id)
            .filter(|session| !session.has_expired())
            .cloned()
    }

    pub fn end(&self, id: u128) {
        self.0.lock().remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_expire_and_one_user_cannot_displace_another() {
        let sessions = Sessions::default();
        let begin = |user, lifetime| {
            sessions.begin(ConsoleSession {
                principal: Principal::user(user),
                listener: "HTTP".into(),
                mechanism: Mechanism::Plain,
                credential_version: 0,
                began: Instant::now(),
                lifetime,
            })
        };
        assert!(sessions.get(begin("late", Duration::ZERO)).is_none());
        let quiet = begin("quiet", Duration::MAX);
        let busy: Vec<_> = (0..=MAX_SESSIONS)
            .map(|_| begin("busy", Duration::MAX))
            .collect();
        assert_eq!(sessions.get(quiet).unwrap().principal.name(), "quiet");
        assert_eq!(
            busy.iter().filter_map(|id| sessions.get(*id)).count(),
            MAX_SESSIONS_OF_USER
        );
    }
}
