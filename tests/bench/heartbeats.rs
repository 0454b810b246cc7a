//! Members of consumer groups (KIP-848) that reach their assignments, and then send heartbeats without a pause.

use std::sync::Arc;
use std::time::Instant;

use futures::future::try_join_all;
use kafka_protocol::messages as m;
use strandline_client::{Cluster, check};
use strandline_wire::text;

use crate::{Failure, Figures, cluster};

#[derive(clap::Args)]
pub struct Heartbeats {
    bootstrap: String,
    topic: String,
    /// Each has a connection.
    #[arg(long, default_value_t = 100)]
    groups: usize,
    /// Of each group.
    #[arg(long, default_value_t = 100)]
    members: usize,
    /// Heartbeats of each member after its join.
    #[arg(long, default_value_t = 20)]
    rounds: usize,
}

/// A second run joins with the same ids, so it changes no assignment.
pub async fn heartbeats(options: Heartbeats) -> Result<Figures, Failure> {
    let (options, began) = (Arc::new(options), Instant::now());
    let groups = (0..options.groups)
        .map(|number| tokio::spawn(group(options.clone(), format!("beating-{number}"))));
    try_join_all(groups)
        .await?
        .into_iter()
        .collect::<Result<(), _>>()?;
    let count = options.groups * options.members * (1 + options.rounds);
    Ok(Figures::from([
        ("heartbeats", count as f64),
        ("seconds", began.elapsed().as_secs_f64()),
    ]))
}

async fn group(options: Arc<Heartbeats>, id: String) -> Result<(), Failure> {
    let cluster = cluster(&options.bootstrap);
    let join = |number| {
        m::ConsumerGroupHeartbeatRequest::default()
            .with_group_id(m::GroupId(text(&id)))
            .with_member_id(text(format!("member-{number:015}")))
            .with_rebalance_timeout_ms(300_000)
            .with_subscribed_topic_names(Some(vec![m::TopicName(text(&options.topic))]))
            .with_topic_partitions(Some(Vec::new()))
    };
    let mut requests: Vec<_> = (0..options.members).map(join).collect();
    for _ in 0..=options.rounds {
        for request in &mut requests {
            send(&cluster, &id, request).await?;
        }
    }
    Ok(())
}

/// Leaves the member's next request in `request`.
async fn send(
    cluster: &Cluster,
    group: &str,
    request: &mut m::ConsumerGroupHeartbeatRequest,
) -> Result<(), Failure> {
    let response = cluster
        .call_coordinator(group, request, |response| response.error_code)
        .await?;
    check(group, response.error_code, response.error_message.as_ref())?;
    let owned = response.assignment.map(|assignment| {
        let topics = assignment.topic_partitions.into_iter();
        topics
            .map(|topic| {
                m::consumer_group_heartbeat_request::TopicPartitions::default()
                    .with_topic_id(topic.topic_id)
                    .with_partitions(topic.partitions)
            })
            .collect()
    });
    (request.member_epoch, request.topic_partitions) = (response.member_epoch, owned);
    (request.rebalance_timeout_ms, request.subscribed_topic_names) = (-1, None);
    Ok(())
}
