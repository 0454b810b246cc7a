//! Streams members in random histories. No task is active twice, and no process holds a task twice.
//! Once the faults end, every task is active.

use super::*;
use crate::modern::tests::simulation::{Member, Random, World, simulate};

#[derive(Debug, Default)]
struct Client {
    id: String,
    process: String,
    epoch: i32,
    owned: Tasks,
    /// The last assignment; a slow client still owns tasks beside it.
    assigned: Tasks,
    /// `None` after a lost response.
    reported: Option<Tasks>,
    waits: Option<(Token, i64)>,
    confirmed_at: i64,
}

impl Client {
    fn rejoin(&mut self) {
        (self.epoch, self.owned, self.assigned) = (0, Tasks::new(), Tasks::new());
        self.lose_response();
    }
}

impl Member for Client {
    fn start(slot: usize, random: &mut Random) -> Self {
        Self {
            id: format!("m{}", random.below(1 << 30)),
            process: format!("p{}", slot % 3),
            ..Self::default()
        }
    }

    fn waits_for(&self) -> Option<Token> {
        self.waits.map(|(token, _)| token)
    }

    fn send(
        &mut self,
        c: &mut GroupCoordinator,
        _: &Cluster,
        token: Token,
        is_slow: bool,
        now: Now,
    ) -> Outcome {
        self.waits = Some((token, now.monotonic.get()));
        if !is_slow {
            self.owned.clone_from(&self.assigned);
        }
        let has_changed = self.reported.replace(self.owned.clone()).as_ref() != Some(&self.owned);
        let request = match self.epoch {
            0 => join_request(&self.id, &self.process),
            epoch => beat(&self.id, epoch, has_changed.then_some(&self.owned)),
        };
        request.validate().unwrap();
        c.streams_heartbeat(token, &request, now)
    }

    fn receive(&mut self, response: Response, _: &Cluster, now: Now) {
        let (_, sent_at) = self.waits.take().unwrap();
        match response {
            Response::StreamsHeartbeat(Ok(done)) => {
                (self.epoch, self.confirmed_at) = (done.response.member_epoch, sent_at);
                self.assigned = assigned(&done.response).unwrap_or(self.assigned.clone());
                self.owned.extend(self.assigned.clone());
            }
            Response::StreamsHeartbeat(Err(error)) => match error.code {
                ErrorCode::CoordinatorNotAvailable | ErrorCode::CoordinatorLoadInProgress => {
                    self.lose_response();
                }
                ErrorCode::UnknownMemberId
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::GroupIdNotFound => self.rejoin(),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
        self.check_lease(now);
    }

    fn lose_response(&mut self) {
        (self.waits, self.reported) = (None, None);
    }

    fn check_lease(&mut self, now: Now) {
        if now.monotonic.get() - self.confirmed_at >= SESSION_MS.into() && !self.owned.is_empty() {
            self.rejoin();
        }
    }

    /// A topology cannot change, so the member only joins again.
    fn resubscribe(&mut self, _: &mut Random) {
        self.rejoin();
    }

    fn leave(&self, c: &mut GroupCoordinator, token: Token, _: &mut Random, now: Now) -> Outcome {
        c.streams_heartbeat(token, &beat(&self.id, -1, None), now)
    }

    fn follow_up(world: &mut World<Self>, response: &Response) {
        if let Response::StreamsHeartbeat(Ok(done)) = response
            && !world.is_faulty(3)
        {
            let count = world.h.cluster.topics["t"].1;
            let mut topics = done.missing_topics.clone();
            topics.retain(|topic| topic.partitions == count);
            create_topics(&mut world.h, &topics);
        }
    }

    /// An operator deletes the internal topics of a source that has grown.
    fn topics_changed(world: &mut World<Self>, topic: &str) {
        if topic == "t" {
            world
                .h
                .change(|cluster| cluster.topics.retain(|name, _| name != "r" && name != "c"));
        }
    }

    fn check(world: &World<Self>) -> Result<(), String> {
        let (mut active, mut held) = (BTreeSet::new(), BTreeSet::new());
        for client in &world.clients {
            for (role, task) in &client.owned {
                if *role == Role::Active && !active.insert(task)
                    || !held.insert((&client.process, task))
                {
                    return Err(format!("{task:?} has two owners"));
                }
            }
        }
        Ok(())
    }

    fn check_end(world: &World<Self>) -> Result<(), String> {
        let processes = world.clients.len().min(3) as i32;
        let copies = 2 + world.h.cluster.streams.standby_replicas.min(processes - 1);
        let owned: usize = world.clients.iter().map(|client| client.owned.len()).sum();
        (owned as i32 == copies * world.h.cluster.topics["t"].1)
            .then_some(())
            .ok_or("the assignment is incomplete".into())
    }
}

#[test]
fn no_task_has_two_owners_and_each_gets_one() {
    assert_eq!(simulate::<Client>(), 0);
}
