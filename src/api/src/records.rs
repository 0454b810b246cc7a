//! `DeleteRecords`.

use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use strandline_node::runtime::stop::{commit_timeout, patience};
use strandline_replica::partition::TaskGrace;
use strandline_replica::{Freshness, LeaderClaim};
use strandline_wire::ErrorCode;
use strandline_wire::produce::TopicKey;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Call;
use super::internal_topics::{Act, refuse};
use super::look_up::{find_led, topic_key};

/// Means "up to the high watermark".
const HIGH_WATERMARK: i64 = -1;

/// Deletes records below the offsets asked for. Each partition is answered when the new log start is durable on every
/// in-sync replica, or after the request's time-out. A log that cannot be written is answered with an error.
pub async fn delete_records(
    call: &Call,
    request: m::DeleteRecordsRequest,
) -> m::DeleteRecordsResponse {
    let deadline = Instant::now() + commit_timeout(request.timeout_ms);
    // Begin all deletions before waiting for the first.
    let mut begun = Vec::with_capacity(request.topics.len());
    let mut grace = TaskGrace::default();
    // Kafka's answer has no place for a topic without partitions.
    for topic in request
        .topics
        .into_iter()
        .filter(|t| !t.partitions.is_empty())
    {
        let key = topic_key(&topic.name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let deletion =
                begin_deletion(call, &mut grace, &key, asked.partition_index, asked.offset).await;
            partitions.push((asked.partition_index, deletion));
        }
        begun.push((topic.name, partitions));
    }
    let mut topics = Vec::with_capacity(begun.len());
    for (name, partitions) in begun {
        let mut answers = Vec::with_capacity(partitions.len());
        for (index, deletion) in partitions {
            let answer = DeleteRecordsPartitionResult::default().with_partition_index(index);
            answers.push(match deleted_by(call, deadline, deletion).await {
                Ok(low_watermark) => answer.with_low_watermark(low_watermark),
                Err(code) => answer.with_low_watermark(-1).with_error_code(code.code()),
            });
        }
        topics.push(
            DeleteRecordsTopicResult::default()
                .with_name(name)
                .with_partitions(answers),
        );
    }
    m::DeleteRecordsResponse::default().with_topics(topics)
}

/// A deletion that waits for the followers.
type Deletion = Result<oneshot::Receiver<i64>, ErrorCode>;

async fn begin_deletion(
    call: &Call,
    grace: &mut TaskGrace,
    topic: &TopicKey,
    index: i32,
    offset: i64,
) -> Deletion {
    if let Some(name) = topic.name() {
        refuse(&call.image(), name, Act::DeleteRecords).map_err(|(code, _)| code)?;
    }
    let partition = find_led(call, topic, index)?;
    if !partition.config().cleanup_policy.delete {
        return Err(ErrorCode::PolicyViolation);
    }
    let leader_epoch = partition.leader_epoch();
    let view = partition.view();
    let high_watermark = view.high_watermark;
    let to = if offset == HIGH_WATERMARK {
        high_watermark
    } else {
        offset
    };
    if to < 0 {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    if to > high_watermark {
        // A new leader and a replaced one both know too low a high watermark.
        let may_be_committed = to <= view.log_end_offset && !partition.knows_its_end(&view);
        let claim = LeaderClaim {
            partition,
            leader_epoch,
        };
        let leadership = &call.services.leadership;
        if may_be_committed || !leadership.still_leads(claim, Freshness::Now).await {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let begun = async {
        let _gate = partition.enter_gate(&[]).await?;
        partition.run(move |owned| owned.delete_records(to)).await
    };
    partition
        .for_client(grace, begun)
        .await
        .map_err(|e| e.code())?
}

async fn deleted_by(call: &Call, deadline: Instant, deletion: Deletion) -> Result<i64, ErrorCode> {
    tokio::select! {
        biased;
        // Without a low watermark, another broker leads by now.
        deleted = deletion? => deleted.map_err(|_| ErrorCode::NotLeaderOrFollower),
        () = patience(&call.services.node.stopping, deadline) => Err(ErrorCode::RequestTimedOut),
    }
}
