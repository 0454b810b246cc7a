//! Every API on every kind of listener, asked about a resource that exists and one that does not, by clients with and without rights.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::protocol::Encodable;
use strandline_tests::{commit_of, produce_of, topic_name, unlimited_fetch};
use strandline_types::acl::{AclOperation, ResourceType};
use strandline_wire::api::all_served;
use strandline_wire::{ApiId, ApiKey, share, text};
use uuid::Uuid;

use super::apis::{Encoded, OPEN, Raw, Right, Row, Withheld, ask, is_refused, rows, shown};
use super::*;

/// Of the same length, so that answers differ in nothing but the name.
const EXISTS: &str = "exists1";
const MISSING: &str = "missing";
/// The resource of requests that are served, and may change it.
const GRANTED: &str = "granted";

const PROTOCOLS: [&str; 4] = ["SASL_PLAINTEXT", "SASL_SSL", "SSL", "PLAINTEXT"];

/// A broker with a topic, a group and a transactional id named [`EXISTS`].
struct Secured {
    broker: TestBroker,
    files: Certificates,
    admin: Connection,
}

impl Secured {
    async fn start() -> Self {
        let files = Certificates::new();
        let listeners = PROTOCOLS.map(|name| format!("{name}://127.0.0.1:0"));
        let broker = start_with_users(&[
            ("listeners", &listeners.join(",")),
            ("inter.broker.listener.name", PROTOCOLS[0]),
            ("ssl.keystore.location", &files.issue("broker")),
            ("ssl.truststore.location", &files.trusted()),
            ("listener.name.ssl.ssl.client.auth", "requested"),
            ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
        ])
        .await;
        let mut client = client_of(&broker, "admin").await;
        client.create_topic(EXISTS, 1, &[]).await.unwrap();
        let cluster = cluster_with(&broker.address(), user("admin"));
        let position = [((EXISTS.into(), 0), 0)].into();
        strandline_client::commit_offsets(&cluster, EXISTS, ("", -1), &position)
            .await
            .unwrap();
        let options = strandline_client::ProducerOptions {
            transactional_id: Some(EXISTS.into()),
            ..Default::default()
        };
        let producer = strandline_client::Producer::new(cluster, options, |_| {});
        producer.init_transactions().await.unwrap();
        let admin = connection_of(&broker, "admin").await;
        Self {
            broker,
            files,
            admin,
        }
    }

    /// A user's connection to each listener. On the last listener the user is anonymous.
    async fn connect(&self, name: &str) -> Vec<Connection> {
        let mut all = Vec::new();
        for (protocol, address) in PROTOCOLS.into_iter().zip(self.broker.addresses()) {
            let security = security(&[
                ("security.protocol", protocol),
                ("ssl.truststore.location", &self.files.trusted()),
                ("ssl.keystore.location", &self.files.issue(name)),
                ("sasl.mechanism", "PLAIN"),
                ("sasl.jaas.config", &login("a.Module", name, name)),
            ]);
            all.push(Connection::open_secured(&address, &security).await.unwrap());
        }
        all
    }

    /// Replaces all entries: alice and anonymous clients have these rights to resources of this name.
    async fn grant(&mut self, name: &str, rights: &[Right]) {
        let any = m::delete_acls_request::DeleteAclsFilter::default()
            .with_resource_type_filter(1)
            .with_pattern_type_filter(1)
            .with_operation(1)
            .with_permission_type(1)
            .with_resource_name_filter(None)
            .with_principal_filter(None)
            .with_host_filter(None);
        let request = m::DeleteAclsRequest::default().with_filters(vec![any]);
        let _: Raw = self
            .admin
            .call(ApiKey::DeleteAcls, 3, &request)
            .await
            .unwrap();
        let creations = rights.iter().flat_map(|(resource, operation)| {
            let is_cluster = *resource == ResourceType::Cluster;
            ["User:alice", "User:ANONYMOUS"].map(|principal| {
                m::create_acls_request::AclCreation::default()
                    .with_resource_type(resource.code())
                    .with_resource_name(text(if is_cluster { "kafka-cluster" } else { name }))
                    .with_resource_pattern_type(3)
                    .with_principal(text(principal))
                    .with_host(text("*"))
                    .with_operation(operation.code())
                    .with_permission_type(3)
            })
        });
        let request = m::CreateAclsRequest::default().with_creations(creations.collect());
        let created: m::CreateAclsResponse = self
            .admin
            .call(ApiKey::CreateAcls, 3, &request)
            .await
            .unwrap();
        assert!(
            created.results.iter().all(|r| r.error_code == 0),
            "{created:?}"
        );
    }
}

async fn expect_withheld(clients: &mut [Connection], row: &Row, case: &str) {
    for (client, protocol) in clients.iter_mut().zip(PROTOCOLS) {
        let answer = shown(row, &ask(client, row, EXISTS).await);
        let is_withheld = match row.withheld {
            Withheld::Refused => is_refused(&answer),
            Withheld::LeftOut => !answer.contains(EXISTS),
        };
        assert!(is_withheld, "{case}, {protocol}: {answer}");
        let other = shown(row, &ask(client, row, MISSING).await);
        assert_eq!(answer.replace(EXISTS, MISSING), other, "{case}, {protocol}");
    }
}

async fn expect_served(clients: &mut [Connection], row: &Row, case: &str) {
    for (client, protocol) in clients.iter_mut().zip(PROTOCOLS) {
        let answer = shown(row, &ask(client, row, GRANTED).await);
        let is_served = match row.withheld {
            Withheld::Refused => !is_refused(&answer),
            Withheld::LeftOut => answer.contains(EXISTS),
        };
        assert!(is_served, "{case}, {protocol}: {answer}");
    }
}

/// The rights of a row, but in place of one of them all other operations that do not imply it.
fn all_but(row: &Row, lacking: Right) -> Vec<Right> {
    use AclOperation::{
        Alter, AlterConfigs, ClusterAction, Delete, Describe, DescribeConfigs, Read, Write,
    };
    let (resource, needed) = lacking;
    let others = resource.operations().iter().filter(|other| {
        !matches!(
            (needed, **other),
            (Describe, Read | Write | Delete | Alter)
                | (DescribeConfigs, AlterConfigs)
                | (ClusterAction, Alter)
        )
    });
    let all = others
        .map(|other| (resource, *other))
        .chain(row.needs.iter().copied());
    all.filter(|right| *right != lacking).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_api_gives_or_tells_what_a_client_has_no_right_to() {
    let rows = rows();
    let asked = rows.iter().map(|row| row.key).chain(OPEN.map(ApiId::from));
    let asked: BTreeSet<i16> = asked.map(ApiId::code).collect();
    let served: BTreeSet<i16> = all_served().map(|(api, _)| api.code()).collect();
    assert_eq!(asked, served, "every API has a row");

    let mut secured = Secured::start().await;
    let (mut alice, mut admin) = (
        secured.connect("alice").await,
        secured.connect("admin").await,
    );
    for row in &rows {
        secured.grant("*", &[]).await;
        expect_withheld(&mut alice, row, "no entry").await;
        expect_served(&mut admin[..3], row, "super user").await;
        if row.needs[0].0 != ResourceType::Cluster {
            secured.grant("other", row.needs).await;
            expect_withheld(&mut alice, row, "entries for another resource").await;
        }
        for lacking in row.needs {
            secured.grant("*", &all_but(row, *lacking)).await;
            expect_withheld(&mut alice, row, &format!("all but {lacking:?}")).await;
        }
        secured.grant("*", row.needs).await;
        expect_served(&mut alice, row, "the least rights").await;
        // Rights of anonymous clients do not replace a login.
        let addresses = secured.broker.addresses();
        for (address, security) in addresses
            .iter()
            .zip([ClientSecurity::default(), secured.files.client("")])
        {
            let mut stranger = Connection::open_secured(address, &security).await.unwrap();
            let request = Encoded((row.request)(EXISTS));
            let answer = stranger
                .call_api::<Raw>(row.key, row.version, &request)
                .await;
            assert!(answer.is_err(), "{:?} without a login", row.key);
        }
    }
}

fn replaced(bytes: &[u8], old: &[u8], new: &[u8]) -> Bytes {
    match bytes.windows(old.len()).position(|part| part == old) {
        Some(at) => [&bytes[..at], new, &bytes[at + old.len()..]]
            .concat()
            .into(),
        None => bytes.to_vec().into(),
    }
}

/// Every request that can name a topic by its id.
fn requests_by_id(id: Uuid) -> [(ApiKey, i16, Bytes); 6] {
    /// These versions differ from the one before in nothing but an id in place of the name.
    fn with_id(request: &impl Encodable, version: i16, id: Uuid) -> Bytes {
        let mut bytes = BytesMut::new();
        request.encode(&mut bytes, version).unwrap();
        replaced(&bytes, b"\x05name", id.as_bytes())
    }
    let positions = m::offset_fetch_request::OffsetFetchRequestTopics::default()
        .with_name(topic_name("name"))
        .with_partition_indexes(vec![0]);
    let group = m::offset_fetch_request::OffsetFetchRequestGroup::default()
        .with_group_id(m::GroupId(text(EXISTS)))
        .with_topics(Some(vec![positions]));
    let positions = m::OffsetFetchRequest::default().with_groups(vec![group]);
    let topic = m::metadata_request::MetadataRequestTopic::default()
        .with_name(None)
        .with_topic_id(id);
    let metadata = m::MetadataRequest::default().with_topics(Some(vec![topic]));
    let topic = m::delete_topics_request::DeleteTopicState::default().with_topic_id(id);
    let deletion = m::DeleteTopicsRequest::default().with_topics(vec![topic]);
    [
        (
            ApiKey::Produce,
            13,
            with_id(&produce_of("name", 10), 12, id),
        ),
        (
            ApiKey::Fetch,
            13,
            with_id(&unlimited_fetch("name", 0), 12, id),
        ),
        (
            ApiKey::OffsetCommit,
            10,
            with_id(&commit_of(EXISTS, "name", 1), 9, id),
        ),
        (ApiKey::OffsetFetch, 10, with_id(&positions, 9, id)),
        (ApiKey::Metadata, 12, with_id(&metadata, 12, id)),
        (ApiKey::DeleteTopics, 6, with_id(&deletion, 6, id)),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_id_of_a_withheld_topic_looks_like_an_id_that_no_topic_has() {
    let mut secured = Secured::start().await;
    let all = m::MetadataRequest::default().with_topics(None);
    let all: m::MetadataResponse = secured
        .admin
        .call(ApiKey::Metadata, 12, &all)
        .await
        .unwrap();
    let topic = all
        .topics
        .iter()
        .find(|t| t.name == Some(topic_name(EXISTS)));
    let mut alice = connection_of(&secured.broker, "alice").await;
    let mut answers = async |id: Uuid| {
        let mut all = Vec::new();
        for (key, version, request) in requests_by_id(id) {
            let Raw(answer) = alice.call(key, version, &Encoded(request)).await.unwrap();
            all.push((key, replaced(&answer, id.as_bytes(), b"")));
        }
        all
    };
    let group = (ResourceType::Group, AclOperation::Read);
    secured.grant("*", &[group]).await;
    let (id, unknown) = (topic.unwrap().topic_id, answers(Uuid::new_v4()).await);
    assert_eq!(answers(id).await, unknown);
    secured
        .grant("*", &[group, (ResourceType::Topic, AclOperation::Describe)])
        .await;
    for (described, unknown) in answers(id).await.iter().zip(&unknown) {
        assert_ne!(described, unknown);
    }
    let mut admin = client_of(&secured.broker, "admin").await;
    assert!(crate::read_all(&mut admin, EXISTS, 0).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_consumer_needs_the_right_to_read_the_topic() {
    let mut secured = Secured::start().await;
    let topic_id = crate::topic_id(&mut secured.admin, EXISTS).await;
    let mut alice = connection_of(&secured.broker, "alice").await;
    let partitions = vec![share::PartitionAcknowledgements::default()];
    let fetch = share::ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        max_bytes: 1000,
        max_records: 1,
        topics: vec![share::TopicData {
            topic_id,
            partitions,
        }],
        ..Default::default()
    };
    let acknowledge = share::ShareAcknowledgeRequest {
        group_id: fetch.group_id.clone(),
        member_id: fetch.member_id.clone(),
        session_epoch: 1,
        is_renew_ack: false,
        topics: fetch.topics.clone(),
    };
    for operation in [AclOperation::Describe, AclOperation::Read] {
        secured
            .grant(
                "*",
                &[
                    (ResourceType::Group, AclOperation::Read),
                    (ResourceType::Topic, operation),
                ],
            )
            .await;
        let fetched: share::ShareFetchResponse =
            alice.call(ApiKey::ShareFetch, 2, &fetch).await.unwrap();
        let acknowledged: share::ShareAcknowledgeResponse = alice
            .call(ApiKey::ShareAcknowledge, 2, &acknowledge)
            .await
            .unwrap();
        for response in [format!("{fetched:?}"), format!("{acknowledged:?}")] {
            assert_eq!(
                is_refused(&response),
                operation == AclOperation::Describe,
                "{response}"
            );
        }
    }
}
