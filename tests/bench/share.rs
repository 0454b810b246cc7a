//! Members of a new share group that read a topic on one broker from its start. Their requests are those of Java's share consumer:
//! each fetch asks for 500 records and accepts those of the last one. They do not decode records.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Instant;

use futures::future::try_join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use strandline_client::{Cluster, check};
use strandline_wire::share::{
    AcknowledgeType, AcknowledgementBatch, PartitionAcknowledgements, ShareFetchRequest, TopicData,
};
use strandline_wire::text;
use tokio::sync::Barrier;
use uuid::Uuid;

use crate::{Failure, Figures, cluster};

const GROUP_RESOURCE: i8 = 32;

#[derive(clap::Args)]
pub struct Share {
    bootstrap: String,
    topic: String,
    #[arg(long)]
    records: i64,
    #[arg(long, default_value_t = 8)]
    members: usize,
}

struct Run {
    options: Share,
    group: String,
    accepted: AtomicI64,
    assigned: Barrier,
}

pub async fn share(options: Share) -> Result<Figures, Failure> {
    let group = Uuid::new_v4().to_string();
    let configs = [
        ("share.auto.offset.reset", "earliest"),
        ("share.assignment.interval.ms", "0"),
    ];
    let configs = configs.map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(text(&group))
        .with_configs(configs.into());
    let request = m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    for result in cluster(&options.bootstrap)
        .call_any("alterConfigs", &request)
        .await?
        .responses
    {
        check(&group, result.error_code, result.error_message.as_ref())?;
    }
    // Kafka's broker applies the change after the response.
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    let run = Arc::new(Run {
        assigned: Barrier::new(options.members),
        options,
        group,
        accepted: AtomicI64::new(0),
    });
    let members = (0..run.options.members).map(|_| tokio::spawn(member(run.clone())));
    let seconds = try_join_all(members)
        .await?
        .into_iter()
        .collect::<Result<Vec<_>, _>>()?;
    let seconds = seconds.into_iter().fold(0.0, f64::max);
    Ok(Figures::from([(
        "records_per_s",
        run.accepted.load(Ordering::Relaxed) as f64 / seconds,
    )]))
}

/// Returns the seconds from the first fetch to the member's last confirmed acknowledgement.
async fn member(run: Arc<Run>) -> Result<f64, Failure> {
    let (cluster, id) = (cluster(&run.options.bootstrap), Uuid::new_v4().to_string());
    let mut topics = join(&run, &cluster, &id).await?;
    let (broker, began, mut seconds, mut pending) = (
        cluster.coordinator(&run.group).await?,
        Instant::now(),
        0.0,
        0,
    );
    for session_epoch in 0.. {
        let request = ShareFetchRequest {
            group_id: Some(run.group.clone()),
            member_id: Some(id.clone()),
            session_epoch,
            // Short, because the last fetch finds nothing and is timed.
            max_wait_ms: 10,
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_records: 500,
            batch_size: 500,
            topics,
            ..ShareFetchRequest::default()
        };
        let response = cluster.call_broker(broker, &request).await?;
        check(&run.group, response.error_code, None)?;
        if pending > 0 {
            seconds = began.elapsed().as_secs_f64();
        }
        if run.accepted.fetch_add(pending, Ordering::Relaxed) + pending >= run.options.records {
            break;
        }
        let mut next = Vec::new();
        pending = 0;
        for (partition, fetched) in TopicData::flatten(response.topics, |entry| entry.partition) {
            check(
                &run.options.topic,
                fetched.error_code.max(fetched.acknowledge_error_code),
                None,
            )?;
            let batches = fetched.acquired.iter().map(|run| {
                pending += run.last_offset - run.first_offset + 1;
                AcknowledgementBatch {
                    first_offset: run.first_offset,
                    last_offset: run.last_offset,
                    acknowledge_types: vec![AcknowledgeType::Accept as i8],
                }
            });
            next.push((
                partition.topic_id,
                PartitionAcknowledgements {
                    partition: partition.partition,
                    batches: batches.collect(),
                },
            ));
        }
        next.retain(|(_, entry)| !entry.batches.is_empty());
        topics = TopicData::group(next);
    }
    Ok(seconds)
}

/// Sends heartbeats until all members have partitions, and returns those of this one.
async fn join(
    run: &Run,
    cluster: &Cluster,
    id: &str,
) -> Result<Vec<TopicData<PartitionAcknowledgements>>, Failure> {
    let mut request = m::ShareGroupHeartbeatRequest::default()
        .with_group_id(m::GroupId(text(&run.group)))
        .with_member_id(text(id))
        .with_subscribed_topic_names(Some(vec![m::TopicName(text(&run.options.topic))]));
    let mut topics = Vec::new();
    for _ in 0..2 {
        topics.clear();
        while topics.is_empty() {
            let response = cluster
                .call_coordinator(&run.group, &request, |response| response.error_code)
                .await?;
            check(
                &run.group,
                response.error_code,
                response.error_message.as_ref(),
            )?;
            request.member_epoch = response.member_epoch;
            topics.extend(
                response
                    .assignment
                    .into_iter()
                    .flat_map(|assignment| assignment.topic_partitions),
            );
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        run.assigned.wait().await;
    }
    let entry = |partition| PartitionAcknowledgements {
        partition,
        batches: Vec::new(),
    };
    Ok(topics
        .into_iter()
        .map(|topic| TopicData {
            topic_id: topic.topic_id,
            partitions: topic.partitions.into_iter().map(entry).collect(),
        })
        .collect())
}
