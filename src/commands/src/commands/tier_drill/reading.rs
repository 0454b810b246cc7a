//! Reads a restored cluster as a consumer does.

use std::collections::HashMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use serde::Serialize;
use strandline_broker::restore::{RestoreReport, RestoredPartition};
use strandline_client::{
    Client, ClientError, ClientOptions, Cluster, Connection, check, committed,
};
use strandline_types::Offset;
use strandline_wire::ApiKey;
use strandline_wire::batch::{Records, split_batches, verify_crc};

use super::throttling::Throttling;

const LATEST: i64 = -1;
const FETCH_BYTES: i32 = 1 << 20;
const FETCH_WAIT: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_millis(50);

/// The downloads have this long, and a second for each MiB.
const START_SECONDS: u64 = 60;
/// A read that makes no progress for so long has failed.
const STALL: Duration = Duration::from_secs(15);
/// The drill ends at so many faults, because each may cost a time-out.
const MAX_FAULTS: usize = 10;
const MAX_WARNINGS: usize = 20;

#[derive(Default, Serialize)]
pub(super) struct Findings {
    /// The partitions that were read without a fault.
    pub partitions: u64,
    pub bytes: u64,
    pub remote_segments: u64,
    pub remote_samples: u64,
    pub groups: u64,
    pub committed_offsets: u64,
    pub faults: Vec<String>,
    pub warnings: Vec<String>,
    /// The reason why the drill has ended early without a fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unchecked: Option<String>,
}

impl Findings {
    pub async fn read(
        &mut self,
        address: &str,
        restored: &RestoreReport,
        mut throttling: Throttling,
    ) -> Result<(), String> {
        let partitions = || {
            let topics = restored.topics.iter();
            topics.flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|one| (topic.topic.as_str(), one))
            })
        };
        let tail_bytes: u64 = partitions().map(|(_, one)| one.tail_bytes).sum();
        let deadline =
            Instant::now() + Duration::from_secs(START_SECONDS.saturating_add(tail_bytes >> 20));
        let mut client = Client::connect(address).await.map_err(|e| e.to_string())?;
        let mut end_offsets = HashMap::new();
        for (topic, partition) in partitions() {
            let number = partition.partition;
            match self
                .read_partition(&mut client, topic, partition, deadline, &mut throttling)
                .await
            {
                Ok(end_offset) => {
                    self.partitions += 1;
                    end_offsets.insert((topic, number), end_offset);
                }
                Err(error) => {
                    if let Some(place) = &throttling.outlasted_by {
                        self.unchecked = Some(format!(
                            "{topic}-{number} and all after it, because {place} throttles requests"
                        ));
                        return Ok(());
                    }
                    self.faults.push(format!("{topic}-{number}: {error}"));
                    client = Client::connect(address).await.map_err(|e| e.to_string())?;
                }
            }
            if self.faults.len() >= MAX_FAULTS {
                return Err("the other partitions and the groups were not read".to_owned());
            }
        }
        let checked = self.check_groups(address, &end_offsets).await;
        checked.map_err(|error| format!("the committed offsets: {error}"))
    }

    /// Returns the log end offset.
    async fn read_partition(
        &mut self,
        client: &mut Client,
        topic: &str,
        partition: &RestoredPartition,
        deadline: Instant,
        throttling: &mut Throttling,
    ) -> Result<Offset, String> {
        let number = partition.partition;
        let began = Instant::now();
        let end_offset = loop {
            match client.list_offset(topic, number, LATEST).await {
                Ok(end_offset) if end_offset >= partition.end_offset => break end_offset,
                Ok(end_offset) if throttling.is_overdue(began, deadline) => {
                    return Err(format!(
                        "ends at offset {end_offset}, and not at {}",
                        partition.end_offset
                    ));
                }
                Err(error) if throttling.is_overdue(began, deadline) => {
                    return Err(format!("the tail was not restored: {error}"));
                }
                _ => tokio::time::sleep(RETRY).await,
            }
        };
        let tail_start = partition.tail_start_offset.max(partition.start_offset);
        self.read_range(
            client,
            (topic, number),
            tail_start..partition.end_offset,
            throttling,
        )
        .await?;
        self.remote_segments += partition.segments as u64;
        // Without its tails, a topic has no records between its remote segments and its end.
        let gaps = partition.lost.iter().map(|lost| lost.first_offset);
        let remote = partition.start_offset..gaps.fold(tail_start, Offset::min);
        if partition.segments > 0 && !remote.is_empty() {
            let random = rand::random_range(remote.clone());
            for offset in [remote.start, random, remote.end - 1] {
                self.read_range(client, (topic, number), offset..offset + 1, throttling)
                    .await?;
                self.remote_samples += 1;
            }
        }
        Ok(end_offset)
    }

    async fn read_range(
        &mut self,
        client: &mut Client,
        (topic, partition): (&str, i32),
        Range { mut start, end }: Range<Offset>,
        throttling: &mut Throttling,
    ) -> Result<(), String> {
        let mut progressed = Instant::now();
        while start < end {
            let fetched = client
                .fetch_bytes(topic, partition, start, FETCH_BYTES, FETCH_WAIT)
                .await;
            let failed = |reason: String| format!("offset {start}: {reason}");
            let batches = fetched.as_deref().unwrap_or_default();
            match end_of_batches(batches)
                .map_err(failed)?
                .filter(|next| *next > start)
            {
                Some(next) => {
                    self.bytes += batches.len() as u64;
                    start = next;
                    progressed = Instant::now();
                }
                None if throttling.is_overdue(progressed, progressed + STALL) => {
                    let reason = fetched.err().map(|error| error.to_string());
                    return Err(failed(
                        reason.unwrap_or_else(|| "no records came".to_owned()),
                    ));
                }
                None => tokio::time::sleep(RETRY).await,
            }
        }
        Ok(())
    }

    async fn check_groups(
        &mut self,
        address: &str,
        end_offsets: &HashMap<(&str, i32), Offset>,
    ) -> Result<(), ClientError> {
        let cluster = Cluster::new(address, ClientOptions::default());
        let listing = cluster.retrying(|| async {
            let mut connection = Connection::open(address).await?;
            let request = ListGroupsRequest::default();
            let response: ListGroupsResponse =
                connection.call(ApiKey::ListGroups, 5, &request).await?;
            check("ListGroups", response.error_code, None)?;
            Ok(response.groups)
        });
        // A share group has no committed offsets.
        for group in listing
            .await?
            .iter()
            .filter(|group| !group.group_type.eq_ignore_ascii_case("share"))
        {
            let name = group.group_id.as_str();
            self.groups += 1;
            for ((topic, partition), found) in committed(&cluster, name, None).await? {
                self.committed_offsets += 1;
                // A client may commit any offset, so this is no fault of the restore point.
                let end = end_offsets
                    .get(&(&*topic, partition))
                    .filter(|end| found.offset > **end);
                if let Some(end) = end.filter(|_| self.warnings.len() < MAX_WARNINGS) {
                    self.warnings.push(format!(
                        "group {name:?} has committed offset {} in {topic}-{partition}, which ends at {end}",
                        found.offset
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Verifies and decodes the whole batches. Returns the offset behind the last one.
fn end_of_batches(bytes: &[u8]) -> Result<Option<Offset>, String> {
    let mut end_offset = None;
    for (at, header) in split_batches(bytes).map_while(Result::ok) {
        let Some(batch) = bytes.get(at..).and_then(|rest| rest.get(..header.size())) else {
            break;
        };
        verify_crc(&header, batch).map_err(|e| e.to_string())?;
        let mut records = Records::new(header, batch).map_err(|e| e.to_string())?;
        while records.next_view().map_err(|e| e.to_string())?.is_some() {}
        end_offset = Some(header.end_offset());
    }
    Ok(end_offset)
}
