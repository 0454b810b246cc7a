// The requests and responses of /console/api. The broker's side is in src/console.

/** Each operation's parameters and response. */
interface Operations {
  session: [Empty, Session];
  login: [{ user: string; password: string } | { token: string }, Empty];
  logout: [Empty, Empty];
  describe_cluster: [Empty, Cluster];
  list_topics: [{ filter?: string; internal?: boolean; sort?: string; page?: number }, Paged & Warned & { topics: Topic[] }];
  describe_topic: [{ topic: string }, Warned & { topic: Topic }];
  describe_partitions: [{ topic: string; page: number }, Paged & Warned & { partitions: Partition[]; tiered: boolean }];
  create_topic: [{ topic: string; partitions?: number; replication_factor?: number; settings: Record<string, string> }, Empty];
  preview_deletion: [{ topic: string }, { saved_at_ms: number | null }];
  delete_topic: [{ id: string }, Empty];
  describe_settings: [SettingsOwner, { settings: Setting[] }];
  preview_setting: [SettingChange, Warned & { before: string | null; after: string | null; effects: string[] }];
  change_setting: [SettingChange, Empty];
  search: [Search, SearchResult];
  produce: [NewRecord, { partition: number; offset: number }];
  list_groups: [{ filter: string; page: number }, Paged & Warned & { groups: GroupSummary[] }];
  describe_group: [{ group: string; page: number; member_page: number }, GroupDetails];
  preview_reset: [{ group: string; topic: string; partition?: number; to: Seek }, { changes: OffsetChange[] }];
  reset_offsets: [{ group: string; topic: string; offsets: Record<number, number> }, Empty];
  cost: [{ topic?: string; what_if?: string; page: number }, Cost];
  list_restore_points: [Empty, Warned & { points: RestorePoint[] }];
  describe_restore_point: [{ point: number; filter: string; page: number }, Paged & { topics: SavedTopic[] }];
  take_restore_point: [Empty, { id: number }];
  clone_topic: [CloneRequest, CloneReport];
  undelete_topic: [CloneRequest, CloneReport];
}

type Empty = Record<string, never>;
type Paging = { page: number; pages: number; total: number };
type Paged = { paging: Paging };
type Warned = { warnings: string[] };

type User = { principal: string; has_session: boolean; describes_cluster: boolean; broker: number };
type Session = { user: User | null; takes_password: boolean; takes_token: boolean };

interface Cluster {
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

interface Topic {
  name: string;
  id: string;
  internal: boolean;
  tiered: boolean;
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
  filter?: { pattern: string; regex: boolean; field?: string };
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
  /** Behind open transactions, and so hidden from `read_committed`. */
  unstable_offsets: number;
  /** A quota has delayed the search. */
  throttled: boolean;
  scanned_bytes: number;
  scanned_records: number;
  elapsed_ms: number;
}

/** The first bytes of a field of `size` bytes. */
type Excerpt = { base64: string; size: number };

interface KafkaRecord {
  partition: number;
  offset: number;
  timestamp: number;
  key: Excerpt | null;
  value: Excerpt | null;
  headers: [Excerpt, Excerpt | null][];
  header_count: number;
}

/** Key and value are Base64. */
type NewRecord = { topic: string; partition?: number; key: string | null; value: string | null; headers: [string, string][] };

interface GroupSummary {
  group: { id: string; kind: "classic" | "consumer" | "share" | "streams"; state: string; coordinator: number };
  topics: string[];
  lag: number | null;
}

interface GroupDetails extends GroupSummary, Paged, Warned {
  offsets: { topic: string; partition: number; offset: number; end_offset: number | null; lag: number | null }[];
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
}

type RestorePoint = { id: number; time_ms: number; complete: boolean; precedes_deletion: boolean };
type SavedTopic = { name: string; partitions: number; deleted: boolean; name_is_taken: boolean };
type CloneRequest = { topic: string; to: string; point?: number; retention_ms?: number };
type CloneReport = Warned & { topic: string; restore_point: { id: number; time_ms: number } };
