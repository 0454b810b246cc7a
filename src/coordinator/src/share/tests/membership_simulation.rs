//! Share members in random histories. Once the faults end, every subscribed partition has a member,
//! and every member a partition.

use super::*;

#[derive(Debug)]
struct Client {
    id: String,
    epoch: i32,
    topics: Vec<&'static str>,
    sends_all: bool,
    assigned: Partitions,
    waits: Option<Token>,
}

impl Member for Client {
    fn start(_: usize, random: &mut Random) -> Self {
        let id = format!("m{}", random.below(1 << 30));
        let mut client = Self {
            id,
            epoch: 0,
            topics: Vec::new(),
            sends_all: true,
            assigned: Partitions::new(),
            waits: None,
        };
        client.resubscribe(random);
        client
    }

    fn waits_for(&self) -> Option<Token> {
        self.waits
    }

    fn send(
        &mut self,
        c: &mut GroupCoordinator,
        _: &Cluster,
        token: Token,
        _: bool,
        now: Now,
    ) -> Outcome {
        self.waits = Some(token);
        c.share_heartbeat(
            token,
            &heartbeat(&self.id, self.epoch, self.sends_all.then_some(&self.topics)),
            now,
        )
    }

    fn receive(&mut self, response: Response, _: &Cluster, _: Now) {
        self.lose_response();
        match response {
            Response::ShareHeartbeat(Ok(response)) => {
                (self.epoch, self.sends_all) = (response.member_epoch, false);
                self.assigned = response.assignment.unwrap_or(self.assigned.clone());
            }
            Response::ShareHeartbeat(Err(error)) => match error.code {
                ErrorCode::CoordinatorNotAvailable | ErrorCode::CoordinatorLoadInProgress => {}
                ErrorCode::UnknownMemberId
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::GroupIdNotFound => self.epoch = 0,
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
    }

    fn lose_response(&mut self) {
        (self.waits, self.sends_all) = (None, true);
    }

    fn check_lease(&mut self, _: Now) {}

    fn resubscribe(&mut self, random: &mut Random) {
        self.topics = random
            .pick(&[vec!["t"], vec!["t", "u"], vec!["u", "v"]])
            .unwrap();
        self.lose_response();
    }

    fn leave(&self, c: &mut GroupCoordinator, token: Token, _: &mut Random, now: Now) -> Outcome {
        c.share_heartbeat(token, &heartbeat(&self.id, -1, None), now)
    }

    fn follow_up(world: &mut World<Self>, response: &Response) {
        if let Response::ShareHeartbeat(Ok(ShareHeartbeatResponse {
            initialize: Some(initialization),
            ..
        })) = response
            && !world.is_faulty(10)
        {
            let mut done = initialization.partitions.clone();
            done.retain(|_| !world.is_faulty(5));
            let outcome = world.h.coordinator.share_state_initialized(0, "g", &done);
            world.take(outcome);
        }
    }

    fn check(world: &World<Self>) -> Result<(), String> {
        let initialized = world
            .h
            .coordinator
            .share_partitions("g")
            .unwrap_or_default();
        let mut assigned = world.clients.iter().flat_map(|client| &client.assigned);
        assigned
            .find(|each| {
                world.h.cluster.topic_name(each.topic_id).is_some() && !initialized.contains(each)
            })
            .map_or(Ok(()), |partition| {
                Err(format!("{partition} is assigned without state"))
            })
    }

    fn check_end(world: &World<Self>) -> Result<(), String> {
        let subscribed = |client: &Client| world.partitions(client.topics.iter().copied());
        let has_own = |client: &Client| {
            !client.assigned.is_empty() && client.assigned.is_subset(&subscribed(client))
        };
        let assigned: Partitions = world
            .clients
            .iter()
            .flat_map(|client| client.assigned.clone())
            .collect();
        let is_complete = world.clients.iter().all(has_own)
            && assigned == world.clients.iter().flat_map(subscribed).collect();
        is_complete
            .then_some(())
            .ok_or("the assignment is incomplete".into())
    }
}

#[test]
fn every_partition_gets_a_member_after_it_has_state() {
    assert_eq!(simulate::<Client>(), 0);
}
