//! The changes that an administrator asks for, as one line of the audit log for each request, with or without an authorizer.
//!
//! Fields are chosen one by one, so no password, salt or token can get into a line.

use std::any::Any;
use std::collections::BTreeSet;
use std::iter::once;

use kafka_protocol::messages as m;
use serde_json::{Value, json};
use strandline_metadata::config::{
    broker_or_listener_def, client_metrics_def, group_def, topic_def,
};
use strandline_types::acl::{AclOperation, AclPermission, PatternType, ResourceType};
use strandline_types::redact_setting;
use strandline_wire::{ErrorCode, StrBytes};

use super::call::Call;
use super::configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use super::error_codes::ErrorCodes;

/// Changes that one line lists. The line says if the request had more.
const LISTED_BYTES: usize = 256 << 10;

pub(crate) struct Changes {
    listed: Vec<Value>,
    is_cut: bool,
}

impl Changes {
    /// `None` without an audit log, and for a request that is not administrative or only validates.
    pub fn of(call: &Call, request: &dyn Any) -> Option<Self> {
        call.services.audit.is_on().then(|| of_request(request))?
    }

    /// Notes a topic that a request for its metadata has created.
    pub fn note_created(call: &Call, topic: &str) {
        let changes = Self::listed(once(json!({"topic": topic})));
        changes.note(call, &m::MetadataResponse::default());
    }

    pub fn note(self, call: &Call, response: &impl ErrorCodes) {
        let mut errors = BTreeSet::new();
        response.each_code(&mut |code| {
            let error = ErrorCode::from_code(code).filter(|_| code != 0);
            errors.extend(error.map(ErrorCode::name));
        });
        let fields = json!({"changes": self.listed, "truncated": self.is_cut, "errors": errors});
        (call.services.audit).note_request(&call.peer, call.key, fields);
    }

    fn listed(mut changes: impl Iterator<Item = Value>) -> Self {
        let (mut listed, mut bytes) = (Vec::new(), 0);
        let is_cut = changes.any(|change| {
            bytes += change.to_string().len();
            listed.extend((bytes <= LISTED_BYTES).then_some(change));
            bytes > LISTED_BYTES
        });
        Self { listed, is_cut }
    }
}

/// For each type of request: when it changes something, and its changes.
macro_rules! requests {
    ($($type:ident($request:ident) $(if $changes_something:expr)? => $changes:expr;)*) => {
        fn of_request(request: &dyn Any) -> Option<Changes> {
            $(if let Some($request) = request.downcast_ref::<m::$type>() $(&& $changes_something)? {
                return Some(Changes::listed($changes));
            })*
            None
        }
    };
}

requests! {
    CreateTopicsRequest(request) if !request.validate_only => request.topics.iter().flat_map(|t| {
        let topic = json!({"topic": t.name.as_str(), "partitions": t.num_partitions, "replicas": t.replication_factor});
        once(topic).chain(t.configs.iter().map(|c| config(TOPIC, &t.name, 0, &c.name, c.value.as_ref())))
    });
    DeleteTopicsRequest(request) => {
        let names = request.topic_names.iter().map(|name| json!({"topic": name.as_str()}));
        names.chain(request.topics.iter().map(|topic| match &topic.name {
            Some(name) => json!({"topic": name.as_str()}),
            None => json!({"topic_id": strandline_types::TopicId(topic.topic_id).to_string()}),
        }))
    };
    CreatePartitionsRequest(request) if !request.validate_only =>
        request.topics.iter().map(|t| json!({"topic": t.name.as_str(), "partitions": t.count}));
    DeleteRecordsRequest(request) => request.topics.iter().flat_map(|t| {
        t.partitions.iter().map(|p| json!({"topic": t.name.as_str(), "partition": p.partition_index, "offset": p.offset}))
    });
    AlterConfigsRequest(request) if !request.validate_only => request.resources.iter().flat_map(|r| {
        // The request replaces all keys.
        let deletion = config(r.resource_type, &r.resource_name, 1, "*", None);
        once(deletion).chain(r.configs.iter().map(|c| config(r.resource_type, &r.resource_name, 0, &c.name, c.value.as_ref())))
    });
    IncrementalAlterConfigsRequest(request) if !request.validate_only => request.resources.iter().flat_map(|r| {
        r.configs.iter().map(|c| config(r.resource_type, &r.resource_name, c.config_operation, &c.name, c.value.as_ref()))
    });
    CreateAclsRequest(request) => request.creations.iter().map(|c| acl(
        [c.resource_type, c.resource_pattern_type, c.operation, c.permission_type],
        [&c.resource_name, &c.principal, &c.host].map(Some),
    ));
    DeleteAclsRequest(request) => request.filters.iter().map(|f| acl(
        [f.resource_type_filter, f.pattern_type_filter, f.operation, f.permission_type],
        [&f.resource_name_filter, &f.principal_filter, &f.host_filter].map(Option::as_ref),
    ));
    AlterUserScramCredentialsRequest(request) => {
        let deleted = request.deletions.iter().map(|d| ("DELETE", &d.name, d.mechanism));
        let all = deleted.chain(request.upsertions.iter().map(|u| ("SET", &u.name, u.mechanism)));
        all.map(|(operation, user, mechanism)| json!({"operation": operation, "user": user.as_str(), "mechanism": mechanism}))
    };
    AlterClientQuotasRequest(request) if !request.validate_only => request.entries.iter().flat_map(|entry| {
        entry.ops.iter().map(|op| {
            let entity: Value = entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())).collect();
            json!({"entity": entity, "key": op.key.as_str(), "value": (!op.remove).then_some(op.value)})
        })
    });
    CreateDelegationTokenRequest(request) =>
        once(json!({"owner": request.owner_principal_name.as_deref(), "max_lifetime_ms": request.max_lifetime_ms}));
    RenewDelegationTokenRequest(request) => once(json!({"period_ms": request.renew_period_ms}));
    ExpireDelegationTokenRequest(request) => once(json!({"period_ms": request.expiry_time_period_ms}));
    DeleteGroupsRequest(request) => request.groups_names.iter().map(|group| json!({"group": group.as_str()}));
    AlterShareGroupOffsetsRequest(request) => request.topics.iter().flat_map(|t| {
        t.partitions.iter().map(|p| json!({"group": request.group_id.as_str(), "topic": t.topic_name.as_str(), "partition": p.partition_index, "offset": p.start_offset}))
    });
    DeleteShareGroupOffsetsRequest(request) =>
        request.topics.iter().map(|t| json!({"group": request.group_id.as_str(), "topic": t.topic_name.as_str()}));
    OffsetDeleteRequest(request) => request.topics.iter().flat_map(|t| {
        t.partitions.iter().map(|p| json!({"group": request.group_id.as_str(), "topic": t.name.as_str(), "partition": p.partition_index}))
    });
    ElectLeadersRequest(request) => {
        let topics = request.topic_partitions.iter().flatten();
        let named = topics.flat_map(|t| t.partitions.iter().map(|p| json!({"topic": t.topic.as_str(), "partition": p})));
        once(json!({"unclean": request.election_type == 1})).chain(named)
    };
    AlterPartitionReassignmentsRequest(request) => request.topics.iter().flat_map(|t| t.partitions.iter().map(|p| {
        let replicas = p.replicas.as_ref().map(|all| all.iter().map(|id| id.0).collect::<Value>());
        json!({"topic": t.name.as_str(), "partition": p.partition_index, "replicas": replicas})
    }));
    AlterReplicaLogDirsRequest(request) => request.dirs.iter().flat_map(|dir| dir.topics.iter().flat_map(|t| {
        t.partitions.iter().map(|p| json!({"topic": t.name.as_str(), "partition": p, "directory": dir.path.as_str()}))
    }));
    UpdateFeaturesRequest(request) if !request.validate_only =>
        request.feature_updates.iter().map(|u| json!({"feature": u.feature.as_str(), "level": u.max_version_level}));
    UnregisterBrokerRequest(request) => once(json!({"broker": request.broker_id.0}));
    AddRaftVoterRequest(request) => once(json!({"voter": request.voter_id}));
    RemoveRaftVoterRequest(request) => once(json!({"voter": request.voter_id}));
}

/// Hides the value of an unknown key, too: the key of a password may have been mistyped.
fn config(kind: i8, name: &str, operation: i8, key: &str, value: Option<&StrBytes>) -> Value {
    let (resource, def) = match kind {
        TOPIC => ("topic", topic_def(key)),
        BROKER => ("broker", broker_or_listener_def(key)),
        BROKER_LOGGER => ("broker_logger", None),
        GROUP => ("group", group_def(key)),
        CLIENT_METRICS => ("client_metrics", client_metrics_def(key)),
        _ => ("unknown", None),
    };
    let is_shown = kind == BROKER_LOGGER || def.is_some_and(|def| !def.is_sensitive());
    let value = value.map(|value| {
        if is_shown {
            redact_setting(key, value)
        } else {
            "[hidden]".to_owned()
        }
    });
    let operation = ["SET", "DELETE", "APPEND", "SUBTRACT"].get(operation as usize);
    json!({resource: name, "operation": operation, "key": key, "value": value})
}

/// An entry, or a filter; a part that matches anything is null.
fn acl(
    [resource_type, pattern_type, operation, permission]: [i8; 4],
    names: [Option<&StrBytes>; 3],
) -> Value {
    let [resource, principal, host] = names.map(|name| name.map(StrBytes::as_str));
    json!({
        "resource_type": ResourceType::from_code(resource_type).map(ResourceType::name),
        "pattern_type": PatternType::from_code(pattern_type).map(PatternType::name),
        "operation": AclOperation::from_code(operation).map(AclOperation::name),
        "permission": AclPermission::from_code(permission).map(AclPermission::name),
        "resource": resource,
        "principal": principal,
        "host": host,
    })
}
