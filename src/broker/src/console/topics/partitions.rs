//! A page of a topic's partitions: replicas, tiers and committed offsets.

use std::collections::BTreeMap;

use futures::future::join_all;
use serde::Deserialize;
use serde_json::json;
use strandline_types::{BrokerId, TopicPartition};

use crate::console::page::page_of;
use crate::console::warnings::Warnings;
use crate::console::{Reply, UserClient};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PartitionsQuery {
    topic: String,
    #[serde(default)]
    page: usize,
}

impl UserClient {
    pub async fn describe_partitions(self, query: PartitionsQuery) -> Reply {
        let topic = self.topic(&query.topic)?;
        let mut warnings = Warnings::default();
        let (states, paging) = page_of(topic.partitions.iter().collect(), query.page);
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        let mut numbers = Vec::new();
        for &(number, state) in &states {
            numbers.push(*number);
            if let Some(leader) = state.leader {
                by_leader.entry(leader).or_default().push(*number);
            }
        }
        let committed = self.offsets_in(&topic.name, &numbers, &mut warnings).await;
        // After the offsets, so that no mark lies behind the end of its partition.
        let calls = by_leader
            .into_iter()
            .map(|(leader, numbers)| self.handler.layouts(leader, &topic.name, numbers));
        let reports = join_all(calls).await.into_iter();
        let layouts: BTreeMap<_, _> = reports
            .filter_map(|report| warnings.note(report))
            .flatten()
            .collect();

        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
        let rows = states.into_iter().map(|(number, state)| {
            let partition = TopicPartition::new(topic.name.clone(), *number);
            let marks = committed.iter().filter_map(|(group, offsets)| {
                Some(json!({"group": group, "offset": offsets.get(&partition)?.offset}))
            });
            json!({
                "partition": number,
                "leader": state.leader.map(|id| id.0),
                "replicas": ids(&state.replicas),
                "isr": ids(&state.isr),
                "layout": layouts.get(number),
                "committed": marks.collect::<Vec<_>>(),
            })
        });
        Ok(json!({
            "partitions": rows.collect::<Vec<_>>(),
            "tiered": self.image().is_tiered(topic.id),
            "paging": paging,
            "warnings": warnings,
        }))
    }
}
