//! Lets one command commit all items that have arrived during the previous command.

use strandline_types::sync::Mutex;

pub(crate) struct GroupCommit<T> {
    waiting: Mutex<Vec<T>>,
    turn: tokio::sync::Mutex<()>,
}

impl<T> GroupCommit<T> {
    pub fn new() -> Self {
        Self {
            waiting: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Returns all that the caller must commit during its turn.
    pub async fn add(&self, item: T) -> (tokio::sync::MutexGuard<'_, ()>, Vec<T>) {
        self.waiting.lock().push(item);
        let turn = self.turn.lock().await;
        (turn, std::mem::take(&mut *self.waiting.lock()))
    }
}
