//! Finds data that releases up to 6b1f8dc stored in another place than the properties name: under
//! the percent-encoded prefix, or at the endpoint of `AWS_ENDPOINT_URL_S3`.

use std::time::Duration;

use futures::TryStreamExt;

use super::error_text::is_forbidden;
use super::objects::LocateError;
use super::s3::ENDPOINT_VARIABLE;
use super::{RemoteStore, RemoteStoreConfig, StoreError};
use crate::marker::{MarkerError, read_marker};

/// A start does not wait longer for either endpoint.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(5);

impl RemoteStore {
    /// Chooses the spelling of the prefix: the encoded one if a cluster has data there, else the
    /// one as written. With `keeps_old_format`, a new prefix is encoded too, so that release
    /// 6b1f8dc finds it. Sends no request if there is only one spelling.
    pub async fn find_prefix(&self, keeps_old_format: bool) -> Result<(), StoreError> {
        if self.keys.is_settled() {
            return Ok(());
        }
        let failed = |error| self.failed("get object", &error);
        let is_encoded = match self.spelled(true).is_used(None).await {
            Ok(true) => true,
            Ok(false) if keeps_old_format => !self
                .spelled(false)
                .is_used(None)
                .await
                .or_else(denied)
                .map_err(failed)?,
            Ok(false) => false,
            // A policy may allow only the prefix as written. Wrong keys are denied there too, and decide nothing.
            Err(error) if is_forbidden(&error) => {
                self.spelled(false).is_used(None).await.map_err(failed)?;
                false
            }
            Err(error) => return Err(failed(error)),
        };
        self.keys.choose(is_encoded);
        if is_encoded {
            tracing::info!(place = self.place, prefix = %self.keys.prefix(), "the bucket prefix is stored percent-encoded; policies and lifecycle rules must name it so");
        }
        Ok(())
    }

    /// An error while the spelling of the prefix is not chosen.
    pub(crate) fn require_prefix(&self) -> Result<(), LocateError> {
        if self.keys.is_settled() {
            return Ok(());
        }
        Err(LocateError::PrefixNotFound(self.place.clone()))
    }

    fn spelled(&self, is_encoded: bool) -> Self {
        let keys = self.keys.spelled(is_encoded);
        Self {
            keys,
            ..self.clone()
        }
    }

    /// Whether the prefix has the marker of this cluster (or of any), or segments and no marker.
    async fn is_used(&self, cluster_id: Option<&str>) -> object_store::Result<bool> {
        match read_marker(self).await {
            Ok(Some(marker)) => Ok(cluster_id.is_none_or(|id| id == marker.cluster_id)),
            Ok(None) => {
                let mut segments = self.reads.list(Some(&self.keys.all_segments()));
                Ok(segments.try_next().await?.is_some())
            }
            Err(MarkerError::Damaged { .. }) => Ok(true),
            Err(MarkerError::Store { source, .. }) => Err(source),
        }
    }

    /// The same under either spelling; `false` also if the store fails or is slow.
    async fn is_known_to_hold(&self, cluster_id: &str) -> bool {
        let holds = async |is_encoded| {
            let store = self.spelled(is_encoded);
            let used = tokio::time::timeout(ENDPOINT_TIMEOUT, store.is_used(Some(cluster_id)));
            matches!(used.await, Ok(Ok(true)))
        };
        let (encoded, written) = tokio::join!(holds(true), async {
            !self.keys.is_settled() && holds(false).await
        });
        encoded || written
    }

    /// Fails if the cluster's data is not at the endpoint of the property, but at that of
    /// `AWS_ENDPOINT_URL_S3`, which used to win. A new node has no cluster id and no data.
    pub async fn check_endpoint_variable(
        &self,
        cluster_id: Option<&str>,
    ) -> Result<(), StoreError> {
        let (Some(config), Some(cluster_id)) = (self.at_variable.as_deref(), cluster_id) else {
            return Ok(());
        };
        if self.is_known_to_hold(cluster_id).await {
            return Ok(());
        }
        match Self::connect(config).await {
            Ok(earlier) if earlier.is_known_to_hold(cluster_id).await => {
                let variable = config.endpoint.as_deref().unwrap_or_default();
                Err(StoreError::Property {
                    property: "strandline.remote.store.endpoint",
                    reason: format!(
                        "the cluster's data is not found at {}, but at {variable} ({ENDPOINT_VARIABLE}), which no longer \
                         overrides the property: set the property to {variable}",
                        self.place
                    ),
                })
            }
            _ => {
                tracing::warn!(
                    place = self.place,
                    variable = config.endpoint,
                    "the cluster's data is not found at the property's endpoint, nor at that of {ENDPOINT_VARIABLE}; the property counts"
                );
                Ok(())
            }
        }
    }
}

fn denied(error: object_store::Error) -> object_store::Result<bool> {
    if is_forbidden(&error) {
        Ok(false)
    } else {
        Err(error)
    }
}

/// The store at the variable's endpoint, if the property names another one.
pub(super) fn at_variable(
    config: &RemoteStoreConfig,
    variable: Option<&str>,
) -> Option<RemoteStoreConfig> {
    let (variable, property) = (variable?, config.endpoint.as_deref()?);
    (variable.trim_end_matches('/') != property.trim_end_matches('/')).then(|| RemoteStoreConfig {
        endpoint: Some(variable.to_owned()),
        ..config.clone()
    })
}
