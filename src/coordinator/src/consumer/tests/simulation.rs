//! Clients of both protocols in random histories. A client stops consuming when it has had no
//! confirmation for a session timeout, so the coordinator may then give its partitions to another.

use super::*;
use crate::modern::tests::simulation::{Member, Random, World, run_seed, seeds, simulate};

const PATTERN: &str = "[tu]";
/// Longer than a history: a client cannot know when this time has started, so the protocol lets a
/// member that exceeds it consume until its next heartbeat.
const REBALANCE_TIMEOUT_MS: i32 = 3_600_000;

#[derive(Clone, Debug)]
enum Phase {
    Heartbeat,
    Join,
    Sync(Vec<(String, Bytes)>),
}

#[derive(Clone, Debug)]
struct Client {
    is_classic: bool,
    topics: Vec<&'static str>,
    uses_pattern: bool,
    owned: Partitions,
    /// The token and the time of the request that has no response yet.
    waits: Option<(Token, i64)>,
    instance: Option<String>,
    id: String,
    epoch: i32,
    /// The last assignment; a slow client still owns partitions beside it.
    assigned: Partitions,
    sends_all: bool,
    reported: Partitions,
    confirmed_at: i64,
    phase: Phase,
}

impl Member for Client {
    fn start(slot: usize, random: &mut Random) -> Self {
        let is_classic = random.one_in(3);
        Self {
            is_classic,
            topics: random
                .pick(&[vec!["t"], vec!["t", "u"], vec!["u", "v"]])
                .unwrap(),
            uses_pattern: !is_classic && random.one_in(4),
            owned: Partitions::new(),
            waits: None,
            instance: (slot < 2).then(|| format!("i{slot}")),
            id: if is_classic {
                String::new()
            } else {
                format!("m{}", random.below(1 << 30))
            },
            epoch: 0,
            assigned: Partitions::new(),
            sends_all: true,
            reported: Partitions::new(),
            confirmed_at: 0,
            phase: if is_classic {
                Phase::Join
            } else {
                Phase::Heartbeat
            },
        }
    }

    fn resubscribe(&mut self, random: &mut Random) {
        self.topics = random
            .pick(&[vec![], vec!["t"], vec!["u"], vec!["t", "u", "v"]])
            .unwrap();
        self.uses_pattern = !self.is_classic && random.one_in(4);
        self.lose_response();
        if self.is_classic {
            self.phase = Phase::Join;
        }
    }

    fn lose_response(&mut self) {
        (self.waits, self.sends_all) = (None, true);
        if matches!(self.phase, Phase::Sync(_)) {
            self.phase = Phase::Join;
        }
    }

    fn check_lease(&mut self, now: Now) {
        if now.monotonic.get() - self.confirmed_at >= SESSION_MS.into() && !self.owned.is_empty() {
            self.drop_partitions();
        }
    }

    fn leave(
        &self,
        c: &mut GroupCoordinator,
        token: Token,
        random: &mut Random,
        now: Now,
    ) -> Outcome {
        let (member_id, instance_id) = (self.id.clone(), self.instance.clone());
        if self.is_classic {
            return c.leave(
                token,
                "g",
                &[LeaveMember {
                    member_id,
                    instance_id,
                }],
                now,
            );
        }
        let epoch = if instance_id.is_some() && !random.one_in(3) {
            -2
        } else {
            -1
        };
        c.consumer_heartbeat(
            token,
            &HeartbeatRequest {
                instance_id,
                ..beat(&member_id, epoch)
            },
            now,
        )
    }

    fn send(
        &mut self,
        c: &mut GroupCoordinator,
        cluster: &Cluster,
        token: Token,
        is_slow: bool,
        now: Now,
    ) -> Outcome {
        self.waits = Some((token, now.monotonic.get()));
        if !is_slow {
            self.owned
                .retain(|partition| self.assigned.contains(partition));
        }
        match self.phase.clone() {
            Phase::Heartbeat if self.is_classic => {
                let reply = Reply::Heartbeat(c.heartbeat("g", &self.identity(), now));
                Outcome {
                    replies: vec![(token, reply)],
                    appends: Vec::new(),
                }
            }
            Phase::Heartbeat => {
                let mut request = beat(&self.id, self.epoch);
                if self.sends_all {
                    request = HeartbeatRequest {
                        member_epoch: self.epoch,
                        rebalance_timeout_ms: Some(REBALANCE_TIMEOUT_MS),
                        pattern: Some(if self.uses_pattern { PATTERN } else { "" }.into()),
                        ..join_request(&self.id, &self.topics)
                    };
                }
                request.instance_id.clone_from(&self.instance);
                request.owned =
                    (self.sends_all || self.reported != self.owned).then(|| self.owned.clone());
                self.reported = self.owned.clone();
                request.validate().unwrap();
                c.consumer_heartbeat(token, &request, now)
            }
            Phase::Join => {
                let request = JoinRequest {
                    instance_id: self.instance.clone(),
                    new_member_suffix: token.to_string(),
                    require_known_member_id: true,
                    rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                    ..classic_join(&self.id, &self.topics, &self.owned, cluster)
                };
                self.reported = self.owned.clone();
                c.join(token, request, now)
            }
            Phase::Sync(assignments) => {
                let (group, member) = ("g".into(), self.identity());
                c.sync(
                    token,
                    SyncRequest {
                        group,
                        member,
                        protocol_type: None,
                        protocol: None,
                        assignments,
                    },
                    now,
                )
            }
        }
    }

    fn receive(&mut self, response: Response, cluster: &Cluster, now: Now) {
        let (_, sent_at) = self.waits.take().unwrap();
        match response {
            Response::ConsumerHeartbeat(Ok(response)) => {
                self.epoch = response.member_epoch;
                // A client that dropped its partitions during the request needs its assignment again.
                self.sends_all &= response.assignment.is_none();
                self.confirm(response.assignment, sent_at);
            }
            Response::ConsumerHeartbeat(Err(error)) => self.fail(error.code),
            Response::Classic(reply) => self.receive_classic(reply, cluster, sent_at),
            other => panic!("{other:?}"),
        }
        self.check_lease(now);
    }

    fn waits_for(&self) -> Option<Token> {
        self.waits.map(|(token, _)| token)
    }

    fn follow_up(world: &mut World<Self>, response: &Response) {
        if let Response::ConsumerHeartbeat(Ok(HeartbeatResponse {
            resolve: Some(_), ..
        })) = response
        {
            let topics = ["t", "u"].map(str::to_owned).into();
            let resolved = ResolvedPattern {
                topics,
                version: world.h.cluster.version,
                timestamp_ms: 0,
            };
            let outcome = world
                .h
                .coordinator
                .pattern_resolved("g", PATTERN.into(), resolved);
            world.take(outcome);
        }
    }

    fn topics_changed(world: &mut World<Self>, _: &str) {
        // A classic consumer sees new metadata and joins again. The simulation spares it the offsets of a deleted topic.
        for client in world.clients.iter_mut().filter(|client| client.is_classic) {
            client
                .owned
                .retain(|p| world.h.cluster.topic_name(p.topic_id).is_some());
            client.resubscribe(&mut world.random);
        }
    }

    fn check(world: &World<Self>) -> Result<(), String> {
        let mut all: Vec<_> = world
            .clients
            .iter()
            .flat_map(|client| &client.owned)
            .collect();
        all.sort_unstable();
        let twice = all.windows(2).find(|pair| pair[0] == pair[1]);
        twice.map_or(Ok(()), |pair| Err(format!("{} has two owners", pair[0])))
    }

    fn check_end(world: &World<Self>) -> Result<(), String> {
        let names = world.clients.iter().flat_map(|client| {
            client
                .topics
                .iter()
                .chain(["t", "u"].iter().filter(|_| client.uses_pattern))
        });
        let owned: Partitions = world
            .clients
            .iter()
            .flat_map(|client| client.owned.clone())
            .collect();
        (owned == world.partitions(names.copied()))
            .then_some(())
            .ok_or("the assignment is incomplete".into())
    }
}

impl Client {
    fn drop_partitions(&mut self) {
        (self.owned, self.assigned, self.sends_all) = (Partitions::new(), Partitions::new(), true);
        if self.is_classic {
            self.phase = Phase::Join;
        }
    }

    fn identity(&self) -> MemberIdentity {
        MemberIdentity {
            instance_id: self.instance.clone(),
            ..identity(&self.id, self.epoch)
        }
    }

    fn receive_classic(&mut self, reply: Reply, cluster: &Cluster, sent_at: i64) {
        match reply {
            Reply::Heartbeat(ErrorCode::None) => self.confirm(None, sent_at),
            Reply::Join {
                error: ErrorCode::MemberIdRequired,
                member_id,
                ..
            } => self.id = member_id,
            Reply::Join {
                error: ErrorCode::None,
                generation,
                member_id,
                members,
                led_as,
                ..
            } => {
                (self.id, self.epoch) = (member_id, generation);
                let members = if led_as.is_some() { &[] } else { &members[..] };
                self.phase = Phase::Sync(assign_cooperatively(members, cluster));
            }
            Reply::Sync {
                error: ErrorCode::None,
                assignment,
                ..
            } => {
                let assigned = embedded::decode_assignment(&assignment, cluster)
                    .unwrap()
                    .partitions;
                let revokes = !self.reported.is_subset(&assigned);
                self.phase = if revokes {
                    Phase::Join
                } else {
                    Phase::Heartbeat
                };
                self.owned.retain(|partition| assigned.contains(partition));
                self.confirm(Some(assigned), sent_at);
            }
            Reply::Heartbeat(error) | Reply::Join { error, .. } | Reply::Sync { error, .. } => {
                self.fail(error);
            }
            other => panic!("{other:?}"),
        }
    }

    fn confirm(&mut self, assignment: Option<Partitions>, sent_at: i64) {
        if let Some(assignment) = assignment {
            self.owned.extend(&assignment);
            self.assigned = assignment;
        }
        self.confirmed_at = sent_at;
    }

    fn fail(&mut self, error: ErrorCode) {
        self.sends_all = true;
        if self.is_classic {
            self.phase = Phase::Join;
        }
        match error {
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::RebalanceInProgress => {}
            ErrorCode::IllegalGeneration => self.drop_partitions(),
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::FencedInstanceId
            | ErrorCode::UnreleasedInstanceId
            | ErrorCode::GroupIdNotFound => {
                self.drop_partitions();
                self.epoch = 0;
                if self.is_classic {
                    self.id.clear();
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

/// A leader's assignment: round robin, but a partition that another member owns is withheld.
fn assign_cooperatively(members: &[JoinedMember], cluster: &Cluster) -> Vec<(String, Bytes)> {
    let decode =
        |member: &JoinedMember| embedded::decode_subscription(&member.metadata, cluster).unwrap();
    let subscriptions: Vec<_> = members.iter().map(decode).collect();
    let mut targets = vec![Partitions::new(); members.len()];
    for (name, &(topic_id, count)) in &cluster.topics {
        let subscribers = (0..members.len()).filter(|&m| subscriptions[m].topics.contains(name));
        for (partition, member) in (0..count).zip(subscribers.cycle()) {
            let partition = TopicIdPartition {
                topic_id,
                partition,
            };
            if !(0..members.len())
                .any(|m| m != member && subscriptions[m].owned.contains(&partition))
            {
                targets[member].insert(partition);
            }
        }
    }
    let encode = |(member, target): (&JoinedMember, _)| {
        (
            member.member_id.clone(),
            embedded::encode_assignment(&target, &member.metadata, cluster),
        )
    };
    members.iter().zip(targets).map(encode).collect()
}

#[test]
fn no_partition_has_two_owners_and_each_gets_one() {
    let conversions = simulate::<Client>();
    assert!(
        conversions > seeds().count() as u64,
        "{conversions} conversions"
    );
}

/// A static member changes its protocol, which by itself needs no new target.
#[test]
fn an_upgrade_between_the_rounds_of_a_cooperative_rebalance_assigns_every_partition() {
    assert!(run_seed::<Client>(15_617) > 0);
}
