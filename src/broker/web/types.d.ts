// The requests and responses of /console/api. The broker's side is in src/console.

/** Each operation's parameters and response. */
interface Operations {
  session: [Empty, Session];
  login: [{ user: string; password: string } | { token: string }, Empty];
  logout: [Empty, Empty];
  describe_cluster: [Empty, Cluster];
  describe_traffic: [{ topic?: string }, Warned & TrafficSeries & { step_ms: number }];
  preview_balance: [Empty, BalancePlan];
  start_balance: [Empty, Empty];
  cancel_balance: [Empty, Empty];
  preview_decommission: [{ broker: number }, BalancePlan];
  start_decommission: [{ broker: number }, Empty];
  cancel_decommission: [{ broker: number }, Empty];
  list_topics: [{ filter?: string; internal?: boolean; sort?: string; page?: number }, Paged & Warned & Deniable & { topics: Topic[] }];
  describe_topic: [{ topic: string }, Warned & { topic: Topic; denials: Record<TopicAction, Denial> }];
  describe_partitions: [{ topic: string; page: number }, Paged & Warned & { partitions: Partition[]; tiered: boolean }];
  /** Null for a topic that has no table and no Parquet files. */
  describe_table: [{ topic: string }, TableStatus | null];
  create_topic: [{ topic: string; partitions?: number; replication_factor?: number; settings: Record<string, string> }, Empty];
  add_partitions: [{ topic: string; topic_id: string; partitions: number }, Empty];
  preview_record_deletion: [{ topic: string; partition?: number; before: Seek }, RecordDeletion];
  delete_records: [{ topic: string; topic_id: string; offsets: Record<number, number> }, Empty];
  preview_deletion: [{ topic: string }, { saved_at_ms: number | null }];
  delete_topic: [{ id: string }, Empty];
  describe_settings: [SettingsOwner, Deniable & { settings: Setting[] }];
  preview_setting: [SettingChange, Warned & { before: string | null; after: string | null; effects: string[] }];
  change_setting: [SettingChange, Empty];
  search: [Search, SearchResult];
  produce: [NewRecord, { partition: number; offset: number }];
  send_again: [Resending, { partition: number; offset: number }];
  list_groups: [ListQuery & { sort?: string }, Paged & Warned & { groups: GroupSummary[] }];
  describe_group: [{ group: string; page: number; member_page: number }, GroupDetails];
  preview_reset: [{ group: string; topic: string; partition?: number; to: Seek }, { changes: OffsetChange[] }];
  reset_offsets: [{ group: string; topic: string; offsets: Record<number, number> }, Empty];
  delete_group: [{ group: string }, Empty];
  cost: [{ topic?: string; what_if?: string; page: number }, Cost];
  list_restore_points: [Empty, Warned & Deniable & { points: RestorePoint[] }];
  describe_restore_point: [{ point: number; filter: string; page: number }, Paged & { topics: SavedTopic[] }];
  take_restore_point: [Empty, { id: number }];
  clone_topic: [CloneRequest, CloneReport];
  undelete_topic: [CloneRequest, CloneReport];
  /** `operations` has those of each resource type. */
  list_acls: [ListQuery, Paged & Deniable & { acls: Acl[]; operations: [string, string[]][] }];
  preview_acls: [AclChange, { acls: Acl[]; effects: string[] }];
  change_acls: [AclChange, Empty];
  describe_access: [{ principal: string; host?: string; name?: string; page: number }, Access];
  list_links: [Empty, { links: Link[] }];
  list_subjects: [ListQuery, Paged & { has_registry: boolean; subjects: { subject: string; topic: string | null }[] }];
  describe_subject: [{ subject: string; version?: number; against?: number }, Subject];
  describe_schema: [{ id: string; subject: string }, { versions: { subject: string; version: number }[] }];
  /** Whether the registry has a subject for the topic's keys, and one for its values. */
  describe_topic_schemas: [{ topic: string }, { has_registry: boolean; key: boolean; value: boolean }];
  list_users: [ListQuery, Paged & Deniable & { users: ScramUser[] }];
  set_password: [{ user: string; password: string; is_new: boolean }, Empty];
  delete_user: [{ user: string }, Empty];
  list_quotas: [ListQuery, Paged & Deniable & { quotas: Quota[] }];
  /** A null value removes a quota. */
  change_quotas: [{ entity: QuotaEntity; values: Record<string, string | null> }, Empty];
}

type Empty = Record<string, never>;
type Paging = { page: number; pages: number; total: number };
type Paged = { paging: Paging };
type Warned = { warnings: string[] };
type ListQuery = { filter: string; page: number };
/** The reason why the user may not take an action. */
type Denial = string | null;
/** For the changes that a page offers. */
type Deniable = { denial: Denial };

type User = { principal: string; has_session: boolean; describes_cluster: boolean; read_only: boolean; broker: number };
type Session = { user: User | null; takes_password: boolean; takes_token: boolean };

interface Cluster extends Deniable {
  topics: number;
  remote_bytes: number;
  listeners: Record<number, string[]>;
  status: {
    cluster_id: string | null;
    health: "healthy" | "degraded" | "unavailable";
    problems: string[];
    brokers: Broker[];
    quorum: { leader: number; epoch: number; voters: { id: number; reachable: boolean }[] } | null;
    partitions: number;
    under_replicated_partitions: number;
    offline_partitions: number;
    copy_lag_bytes: number;
    copy_lag_ms: number;
    restore_point_age_ms: number | null;
    operations: {
      balancing: boolean;
      moves: number;
      decommissions: { broker: number; finished: boolean; replicas_left: number; waiting_for: string | null }[];
    };
  };
}

interface Broker {
  id: number;
  rack: string | null;
  state: string;
  replicas: number;
  leaders: number;
  local_bytes: number | null;
  free_bytes: number | null;
}

/** The steps of the last hour, oldest first. */
type TrafficSeries = Record<"bytes_in" | "bytes_out" | "remote_bytes" | "copy_lag_bytes", (number | null)[]>;

type BrokerShare = { replicas: number; preferred_leaders: number; local_bytes: number };
type BrokerChange = { id: number; before: BrokerShare; after: BrokerShare };

interface BalancePlan {
  brokers: BrokerChange[];
  moves: number;
  copies: number;
  bytes: number;
  largest_moves: { topic: string; partition: number; from: number[]; to: number[]; bytes: number }[];
  unmovable_partitions: number;
}

type TopicAction = "produce" | "add_partitions" | "delete_records" | "delete" | "clone";

interface RecordDeletion extends Warned {
  topic_id: string;
  /** The offsets from `start` to `before` are deleted. */
  partitions: { partition: number; start: number; before: number; end: number }[];
  groups_behind: string[];
}

interface Topic {
  name: string;
  id: string;
  internal: boolean;
  tiered: boolean;
  /** The link that writes a mirror. */
  link: string | null;
  partitions: number;
  replication_factor: number;
  under_replicated: number;
  offline: number;
  offsets: number | null;
  local_bytes: number | null;
  remote_bytes: number;
}

interface Partition {
  partition: number;
  leader: number | null;
  replicas: number[];
  isr: number[];
  layout: Layout | null;
  committed: { group: string; offset: number }[];
}

interface Layout {
  log_start_offset: number;
  local_start_offset: number;
  uploaded_until: number;
  last_stable_offset: number;
  high_watermark: number;
  local_bytes: number;
  remote_bytes: number;
  upload: string;
  local_deletion: string | null;
  deletion: string;
  last_error: string | null;
}

interface TableStatus {
  topic: string;
  /** False while the Parquet files are converted back. */
  has_table: boolean;
  location: string | null;
  /** Null before the first version, and with an `error`. */
  table: TableSummary | null;
  error: string | null;
  /** The remote segments, and at most how many of them are Parquet files. */
  segments: number;
  parquet_segments: number;
  unconverted_segments: number;
  is_outdated: boolean;
  is_unchecked: boolean;
}

/** Every end offset is exclusive. */
interface TableSummary {
  updated_ms: number;
  rows: number;
  files: number;
  file_bytes: number;
  /** The bytes that the files would have as plain segments. */
  segment_bytes: number;
  plain_segments: number;
  end_offsets: Record<number, number>;
  missing_offsets: { partition: number; start_offset: number; end_offset: number; reason: string }[];
}

type SettingsOwner = { topic: string } | { broker: number };
type Setting = { name: string; value: string | null; source: string; sensitive: boolean; documentation: string | null };
type SettingChange = { topic: string; name: string; value: string | null };

type Seek = "earliest" | "latest" | { offset: number } | { time: number };
/** `end` is exclusive. */
type OffsetRange = { partition: number; start: number; end: number };

interface Search {
  topic: string;
  topic_id?: string;
  partition?: number;
  direction: "forward" | "backward";
  from?: Seek;
  ranges?: OffsetRange[];
  filter?: { pattern: string; regex: boolean; field?: string; path?: string; comparison: string; dates?: "numbers" | "text" };
  formats: { key?: string; value?: string; dates?: "numbers" | "text" };
  isolation: string;
  limit: number;
  max_bytes: number;
  max_seconds: number;
}

interface SearchResult extends Warned {
  topic_id: string;
  records: KafkaRecord[];
  /** The offsets that are left to search. */
  ranges: OffsetRange[];
  /** The readable offsets of each partition whose leader has responded. */
  logs: OffsetRange[];
  stop: "end" | "limit" | "bytes" | "time" | "error";
  /** The reason why the filter could not read a record. */
  undecoded: string | null;
  /** No record has had the filter's field. */
  missed_path: boolean;
  resend_denial: Denial;
  /** Behind open transactions, and so hidden from `read_committed`. */
  unstable_offsets: number;
  /** Deleted before the continued search had reached them. */
  deleted_offsets: number;
  /** A quota has delayed the search. */
  throttled: boolean;
  scanned_bytes: number;
  scanned_records: number;
  elapsed_ms: number;
}

/** The first bytes of a field of `size` bytes. */
interface Excerpt {
  base64: string;
  size: number;
  /** `text` is JSON of `size` bytes, unless it is truncated. */
  decoded?: { format: string; text: string; size: number; is_truncated: boolean; schema_id?: string };
  /** The reason why `decoded` is missing or lacks a part. */
  problem?: string;
}

interface KafkaRecord {
  partition: number;
  offset: number;
  timestamp: number;
  key: Excerpt | null;
  value: Excerpt | null;
  headers: [Excerpt, Excerpt | null][];
  header_count: number;
}

/** Key and value are Base64. With a schema, they are JSON, which the broker encodes. */
interface NewRecord {
  topic: string;
  partition?: number;
  key: string | null;
  value: string | null;
  headers: [string, string][];
  key_schema?: SchemaChoice;
  value_schema?: SchemaChoice;
}

type SchemaChoice = { subject: string; version?: number; message?: string };

interface SchemaVersion {
  version: number;
  id: number;
  type: string;
  text: string;
  references: { name: string; subject: string; version: number }[];
}

interface Subject {
  topic: string | null;
  /** With the deleted ones. */
  versions: number[];
  live_versions: number[];
  compatibility: string | null;
  schema: SchemaVersion;
  against: SchemaVersion | null;
}

interface Resending {
  topic: string;
  topic_id?: string;
  partition: number;
  offset: number;
  to: string;
  to_partition?: number;
  without_error_headers: boolean;
  named_by?: { topic: string; topic_id?: string; partition: number; offset: number };
}

interface Mirror {
  topic: string;
  state: string;
  partitions: number;
  offsets: number;
  lag: number | null;
  problem: string | null;
  cancellation: string | null;
  is_throttled: boolean;
}

interface Link {
  name: string;
  source_cluster_id: string;
  topics: string;
  seconds_left: number | null;
  problems: string[];
  promotion_obstacle: string | null;
  objections: { name: string; message: string }[];
  mirrors: Mirror[];
  groups: { group: string; state: string }[];
}

interface GroupSummary {
  group: { id: string; kind: "classic" | "consumer" | "share" | "streams"; state: string; coordinator: number };
  topics: string[];
  lag: number | null;
}

interface GroupDetails extends GroupSummary, Paged, Warned {
  denials: Record<"reset" | "delete", Denial>;
  offsets: { topic: string; partition: number; offset: number | null; end_offset: number | null; lag: number | null }[];
  members: { id: string; client_id: string; host: string; assignment: Record<string, number[]> }[];
  member_paging: Paging;
}

type OffsetChange = { partition: number; before: number | null; after: number; shift: number };

/** US dollars a month. The `current` amounts are those without the what-if. */
interface Cost extends Paged {
  current: number;
  projected: number;
  current_projected: number;
  without_tiering: number;
  report: {
    prices_date: string;
    prices_source: string;
    period_seconds: number;
    missing: string[];
    relay_notes: string[];
    format_notes: string[];
    what_if: Record<string, string>;
    dollars_per_month: number;
    other_dollars_per_month: number;
    topics: TopicCost[];
    savings: { topic: string; dollars_per_month: number; effect: string; command: string }[];
  };
}

interface TopicCost {
  topic: string;
  dollars: Record<"local_disk" | "remote_storage" | "requests" | "restore_points" | "cross_zone", number>;
  dollars_per_month: number;
  projected_dollars_per_month: number;
  current_projected_dollars_per_month: number;
  relay_saving_dollars_per_month: number;
}

type RestorePoint = { id: number; time_ms: number; complete: boolean; precedes_deletion: boolean };
type SavedTopic = { name: string; partitions: number; deleted: boolean; name_is_taken: boolean };
type CloneRequest = { topic: string; to: string; point?: number; retention_ms?: number };
type CloneReport = Warned & { topic: string; restore_point: { id: number; time_ms: number } };

type Acl = Record<"principal" | "host" | "permission" | "operation" | "resource_type" | "pattern_type" | "name", string>;
type AclChange = { create: Acl[] } | { delete: Acl[] };

interface Access extends Paged, Warned {
  principal: string;
  host: string | null;
  super_user: boolean;
  resources: { resource_type: string; name: string; operations: string[] }[];
  decisions: { resource_type: string; operation: string; allowed: boolean; reason: string; acl: Acl | null }[];
}

type ScramUser = { name: string; mechanisms: string[] };
/** Names by type. Null is the default entity. */
type QuotaEntity = Record<string, string | null>;
type Quota = { entity: QuotaEntity; values: Record<string, number> };
