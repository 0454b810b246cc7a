//! Costs, restore points and clones, under the same ACLs as the routes below `/tier`.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;
use strandline_metadata::recovery::{PointRequest, PointState};
use strandline_security::authorizer::Resource;
use strandline_tiering::cost::{CostQueryError, CostReport, PriceSheet, WhatIf};
use strandline_tiering::restore_point::is_opted_out;
use strandline_types::acl::AclOperation::{self, Alter, Describe};
use strandline_types::is_internal_topic;

use super::denials::NO_TIERED_STORAGE;
use super::page::{name_filter, page_of};
use super::{ConsoleError, NoParameters, Reply, UserClient, is_worth_advice};
use strandline_remote::usage::{add_samples, measure};
use strandline_remote::{CloneRequest, ListedPoint, Recovery, RecoveryError};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct CostQuery {
    topic: Option<String>,
    /// As `strandline tier cost --what-if` takes it.
    what_if: Option<String>,
    page: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PointQuery {
    point: u64,
    #[serde(default)]
    filter: String,
    #[serde(default)]
    page: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicQuery {
    topic: String,
}

impl UserClient {
    /// The time of the restore point from which the topic could be undeleted, if there is one.
    pub async fn preview_deletion(self, query: TopicQuery) -> Reply {
        let topic = self.topic(&query.topic)?;
        let newest = self
            .image()
            .recovery()
            .newest(PointState::Complete)
            .copied();
        let (Some(point), Some(recovery)) = (newest, self.services().recovery.clone()) else {
            return Ok(json!({"saved_at_ms": null}));
        };
        let then = on_store(&recovery, |recovery| async move {
            recovery.image_at(point.id).await
        })
        .await?;
        let is_saved = then.topic_by_id(topic.id).is_some() && !is_opted_out(&then, &topic.name);
        Ok(json!({"saved_at_ms": is_saved.then_some(point.time_ms)}))
    }

    pub async fn cost(self, query: CostQuery) -> Reply {
        let what_if = query.what_if.as_deref().map(WhatIf::from_pairs);
        let invalid = |error: CostQueryError| ConsoleError::Invalid(error.to_string());
        let what_if = what_if.transpose().map_err(invalid)?;
        let listeners = &self.services().listeners;
        let address = listeners.address_for_clients().unwrap_or_default();
        let needs_samples = what_if.as_ref().is_some_and(WhatIf::needs_samples);
        let topic = query.topic.clone();
        let measuring = on_store(self.recovery(Describe)?, |recovery| async move {
            let prices = PriceSheet::load(&recovery.node.config())
                .map_err(|error| RecoveryError::Unavailable(error.to_string()))?;
            let mut measured = measure(&recovery, prices, address).await;
            if needs_samples {
                add_samples(&recovery, &mut measured, topic.as_deref()).await;
            }
            Ok(measured)
        });
        let mut measured = measuring.await?;
        measured
            .usage
            .topics
            .retain(|topic| self.sees_topic(&topic.topic));
        let mut report = CostReport::compute(
            &measured,
            query.topic.as_deref(),
            what_if.unwrap_or_default(),
        )
        .map_err(invalid)?;
        let [mut current, mut projected, mut current_projected] =
            [report.other_dollars_per_month; 3];
        let mut without_tiering = 0.0;
        for topic in &report.topics {
            current += topic.current_dollars_per_month;
            projected += topic.projected_dollars_per_month;
            current_projected += topic.current_projected_dollars_per_month;
            without_tiering += topic.dollars_per_month_without_tiering;
        }
        if report.has_failing_uploads() {
            report.missing.push(format!(
                "{} uploads failed, and are priced too",
                report.failed_put_requests
            ));
        }
        report.savings.retain(is_worth_advice);
        let paging;
        (report.topics, paging) = page_of(std::mem::take(&mut report.topics), query.page);
        Ok(json!({
            "report": report,
            "current": current,
            "projected": projected,
            "current_projected": current_projected,
            "without_tiering": without_tiering,
            "paging": paging,
        }))
    }

    /// `null` for a topic that has no table and no Parquet files.
    pub async fn describe_table(self, query: TopicQuery) -> Reply {
        let name = self.topic(&query.topic)?.name.clone();
        let Some(recovery) = &self.services().recovery else {
            return Ok(json!(null));
        };
        let image = self.image();
        let reading = on_store(recovery, |recovery| async move {
            Ok(recovery
                .tier
                .table_statuses(&image, |one| *one == *name)
                .await)
        });
        Ok(json!(reading.await?.first()))
    }

    pub async fn list_restore_points(self, _: NoParameters) -> Reply {
        let warnings = self.recovery(Describe)?.list_points().warnings;
        let image = self.image();
        let finished = image.recovery().points().filter(|p| p.is_finished());
        let points = finished.map(|point| {
            json!({
                "id": point.id,
                "time_ms": point.time_ms,
                "complete": point.state == PointState::Complete,
                "precedes_deletion": point.precedes_deletion,
            })
        });
        Ok(
            json!({"points": points.collect::<Vec<_>>(), "warnings": warnings, "denial": self.cluster_denial()}),
        )
    }

    /// The topics in a restore point, the deleted ones first.
    pub async fn describe_restore_point(self, query: PointQuery) -> Reply {
        let id = query.point;
        let then = on_store(self.recovery(Describe)?, |recovery| async move {
            recovery.image_at(id).await
        })
        .await?;
        let now = self.image();
        let matches = name_filter(&query.filter);
        let is_listed =
            |name: &str| !is_internal_topic(name) && matches(name) && self.sees_topic(name);
        let mut topics: Vec<_> = then
            .topics()
            .filter(|topic| is_listed(&topic.name))
            .collect();
        topics.sort_by_key(|topic| (now.topic_by_id(topic.id).is_some(), &topic.name));
        let (topics, paging) = page_of(topics, query.page);
        let topics = topics.into_iter().map(|topic| {
            json!({
                "name": topic.name,
                "partitions": topic.partitions.len(),
                "deleted": now.topic_by_id(topic.id).is_none(),
                "name_is_taken": now.topic(&topic.name).is_some(),
            })
        });
        Ok(json!({"topics": topics.collect::<Vec<_>>(), "paging": paging}))
    }

    pub async fn take_restore_point(self, _: NoParameters) -> Reply {
        let taking = on_store(self.recovery(Alter)?, |recovery| async move {
            recovery.fresh_point(PointRequest::Incremental).await
        });
        Ok(json!(ListedPoint::from(taking.await?)))
    }

    pub async fn clone_topic(self, request: CloneRequest) -> Reply {
        self.check_clone_source(&request.topic)?;
        let cloning = on_store(self.recovery(Alter)?, |recovery| async move {
            recovery.clone_topic(&request).await
        });
        Ok(json!(cloning.await?))
    }

    pub async fn undelete_topic(self, request: CloneRequest) -> Reply {
        self.check_clone_source(&request.topic)?;
        let cloning = on_store(self.recovery(Alter)?, |recovery| async move {
            recovery.undelete_topic(&request).await
        });
        Ok(json!(cloning.await?))
    }

    fn recovery(&self, operation: AclOperation) -> Result<&Arc<Recovery>, ConsoleError> {
        self.require(operation, Resource::CLUSTER)?;
        let recovery = self.services().recovery.as_ref();
        recovery.ok_or_else(|| ConsoleError::NotFound(NO_TIERED_STORAGE.into()))
    }
}

/// Runs `work` on the store's threads. Dropping the future cancels the work.
async fn on_store<T, F>(
    recovery: &Arc<Recovery>,
    work: impl FnOnce(Arc<Recovery>) -> F,
) -> Result<T, ConsoleError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, RecoveryError>> + Send + 'static,
{
    let joined = recovery.tier.spawn(work(recovery.clone())).await;
    Ok(joined.map_err(|error| ConsoleError::Unavailable(error.to_string()))??)
}
