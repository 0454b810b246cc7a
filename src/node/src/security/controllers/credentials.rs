//! The users of a controller listener. SCRAM credentials are in the metadata, which a controller
//! has only after the quorum has formed, so two more sources count: the formatted users, and the
//! user of the listener's own login module.

use std::num::NonZeroU32;

use strandline_metadata::{ClusterImage, MetadataRecord};
use strandline_quorum::CurrentImage;
use strandline_security::Secret;
use strandline_security::sasl::scram::{credential, salted_password};
use strandline_security::sasl::{Credentials, DelegatedLogin};
use strandline_security::token::{Bearer, TokenError};
use strandline_types::scram::{ScramCredential, ScramMechanism};

use crate::security::Users;

const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("not zero");

/// The SCRAM users that need no metadata.
pub(super) struct FirstUsers {
    /// The users of `kafka-storage format --add-scram`, until the first broker has registered.
    pub formatted: ClusterImage,
    salt: [u8; 24],
}

impl FirstUsers {
    pub fn new(first_records: &[MetadataRecord]) -> Self {
        let mut formatted = ClusterImage::default();
        first_records
            .iter()
            .for_each(|record| formatted.apply(record.clone()));
        Self {
            formatted,
            salt: rand::random(),
        }
    }

    /// The credential in the metadata.
    pub fn stored(
        &self,
        image: &CurrentImage,
        user: &str,
        mechanism: ScramMechanism,
    ) -> Option<ScramCredential> {
        let image = image.as_deref()?;
        let image = if image.cluster_id.is_some() {
            image
        } else {
            &self.formatted
        };
        image.security.scram_credential(user, mechanism).cloned()
    }
}

pub(super) struct ControllerUsers<'a> {
    /// For PLAIN and OAUTHBEARER.
    pub listener: Users<'a>,
    pub first: &'a FirstUsers,
    pub image: &'a CurrentImage,
}

impl Credentials for ControllerUsers<'_> {
    fn password(&self, user: &str) -> Option<Secret> {
        self.listener.password(user)
    }

    fn scram(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        self.first.stored(self.image, user, mechanism).or_else(|| {
            let password = self.listener.settings.own_password(user, mechanism)?;
            let salt = self.first.salt;
            let salted = salted_password(mechanism, password.expose(), &salt, ITERATIONS);
            Some(credential(
                mechanism,
                &salted,
                salt.into(),
                ITERATIONS.get() as i32,
            ))
        })
    }

    fn delegation_token(&self, _: &str, _: ScramMechanism) -> Option<DelegatedLogin> {
        None
    }

    fn bearer(&self, token: &str) -> Result<Bearer, TokenError> {
        self.listener.bearer(token)
    }

    fn pepper(&self) -> &[u8] {
        self.listener.pepper()
    }
}
