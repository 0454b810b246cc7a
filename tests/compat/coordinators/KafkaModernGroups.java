import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.message.ConsumerGroupHeartbeatRequestData;
import org.apache.kafka.common.message.OffsetCommitRequestData;
import org.apache.kafka.common.message.ShareGroupHeartbeatRequestData;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.protocol.MessageUtil;
import org.apache.kafka.common.utils.LogContext;
import org.apache.kafka.coordinator.common.runtime.CoordinatorMetadataDelta;
import org.apache.kafka.coordinator.common.runtime.CoordinatorMetadataImage;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.common.runtime.CoordinatorResult;
import org.apache.kafka.coordinator.group.GroupConfigManager;
import org.apache.kafka.coordinator.group.GroupCoordinatorConfig;
import org.apache.kafka.coordinator.group.GroupCoordinatorShard;
import org.apache.kafka.coordinator.group.GroupMetadataManager;
import org.apache.kafka.coordinator.group.metrics.GroupCoordinatorMetrics;
import org.apache.kafka.coordinator.group.modern.share.ShareGroupConfig;
import org.apache.kafka.timeline.SnapshotRegistry;

/** Kafka's group coordinator, which runs the commands that `modern.rs` describes. Appends are in the log at once. */
class KafkaModernGroups {
    private static final GroupCoordinatorMetrics METRICS = new GroupCoordinatorMetrics();
    private static final GroupFakes.Context CONTEXT = new GroupFakes.Context(9);

    final GroupRecords log = new GroupRecords();
    private final Fakes.Clock clock = new Fakes.Clock();
    private final GroupCoordinatorConfig config;
    Image image = new Image(0, Map.of());
    private GroupFakes.Timers timers;
    private SnapshotRegistry snapshots;
    private GroupCoordinatorShard shard;
    private long offset;
    /** A timer has computed a target assignment before the last command. */
    boolean assignedOnTimer;
    /** Several members have expired within 10 ms, the interval of our scans, before the last command. */
    boolean expiredTogether;

    record Topic(String name, Uuid id, int partitionCount) implements CoordinatorMetadataImage.TopicMetadata {
        public List<String> partitionRacks(int partition) { return new ArrayList<>(); }
    }

    record Image(long version, Map<String, Topic> topics) implements CoordinatorMetadataImage {
        public Set<Uuid> topicIds() { return topics.values().stream().map(Topic::id).collect(Collectors.toSet()); }
        public Set<String> topicNames() { return topics.keySet(); }
        public Optional<TopicMetadata> topicMetadata(String name) { return Optional.ofNullable(topics.get(name)); }
        public Optional<TopicMetadata> topicMetadata(Uuid id) { return topics.values().stream().filter(t -> t.id.equals(id)).findAny().map(t -> t); }
        public CoordinatorMetadataDelta emptyDelta() { return new Delta(List.of(), List.of(), Set.of(), this); }
        public boolean isEmpty() { return false; }
    }

    record Delta(Collection<Uuid> createdTopicIds, Collection<Uuid> changedTopicIds, Set<Uuid> deletedTopicIds, CoordinatorMetadataImage image)
        implements CoordinatorMetadataDelta { }

    KafkaModernGroups(int intervalMs, int delayMs, int standbys) {
        config = GroupCoordinatorConfig.fromProps(Map.of("group.consumer.assignment.interval.ms", intervalMs,
            "group.share.assignment.interval.ms", intervalMs, "group.streams.assignment.interval.ms", intervalMs,
            "group.streams.initial.rebalance.delay.ms", delayMs, "group.streams.num.standby.replicas", standbys,
            "group.consumer.assignors", "OurTargets$Uniform,OurTargets$Range", "group.share.assignors", "OurTargets$Simple"));
        load();
    }

    long now() {
        return clock.now;
    }

    /** Returns the reply; `null` for a command that has none. */
    String run(String command) {
        String[] words = command.split(" ");
        long until = Long.parseLong(words[0]);
        assignedOnTimer = false;
        expiredTogether = false;
        long expiredAt = 0;
        for (GroupFakes.Timer due = timers.next(until); due != null; due = timers.next(until)) {
            clock.now = Math.max(clock.now, due.at());
            var result = due.operation().generateRecords();
            assignedOnTimer |= due.key().startsWith("initial-rebalance") && !result.records().isEmpty();
            if (!result.records().isEmpty()) {
                expiredTogether |= due.at() - expiredAt <= 10;
                expiredAt = due.at();
            }
            append(result);
        }
        clock.now = until;
        snapshots.idempotentCreateSnapshot(offset);
        try {
            switch (words[1]) {
                case "consumer": return consumerHeartbeat(words);
                case "share": return shareHeartbeat(words);
                case "streams": return streamsHeartbeat(words[2]);
                case "commit": return commit(words);
                case "topic": changeTopic(new Topic(words[2], new Uuid(0, Long.parseLong(words[3])), Integer.parseInt(words[4]))); return null;
                case "load": load(); return null;
                default: return null;
            }
        } catch (ApiException error) {
            snapshots.revertToSnapshot(offset);
            return "" + Errors.forException(error).code();
        }
    }

    @SuppressWarnings("unchecked")
    private void load() {
        timers = new GroupFakes.Timers(clock);
        snapshots = new SnapshotRegistry(new LogContext());
        GroupConfigManager groupConfigs = new GroupConfigManager(Map.of(), config, Fakes.withoutConstructor(ShareGroupConfig.class));
        shard = new GroupCoordinatorShard.Builder(config, groupConfigs).withAuthorizerPlugin(Optional.empty()).withLogContext(new LogContext())
            .withSnapshotRegistry(snapshots).withTime(clock).withTimer(timers).withExecutor(new GroupFakes.NoExecutor())
            .withCoordinatorMetrics(METRICS).withTopicPartition(new TopicPartition("__consumer_offsets", 0)).build();
        Object groups = GroupFakes.fieldOf(GroupCoordinatorShard.class, "groupMetadataManager", shard);
        ((Map<String, Object>) GroupFakes.fieldOf(GroupMetadataManager.class, "streamsGroupAssignors", groups)).put("sticky", new OurTargets.Sticky());
        log.all().forEach(record -> shard.replay(offset++, -1, (short) -1, record));
        shard.onLoaded(image);
    }

    private <T> T append(CoordinatorResult<T, CoordinatorRecord> result) {
        for (CoordinatorRecord record : result.records()) {
            if (result.replayRecords()) {
                shard.replay(offset, -1, (short) -1, record);
            }
            log.add(record);
            offset++;
        }
        return result.response();
    }

    private void changeTopic(Topic topic) {
        Map<String, Topic> topics = new HashMap<>(image.topics);
        Topic before = topic.partitionCount > 0 ? topics.put(topic.name, topic) : topics.remove(topic.name);
        boolean stays = before != null && before.id.equals(topic.id) && topic.partitionCount > 0;
        List<Uuid> changed = topic.partitionCount > 0 ? List.of(topic.id) : List.of();
        Delta delta = new Delta(stays ? List.of() : changed, changed, stays || before == null ? Set.of() : Set.of(before.id), image);
        image = new Image(image.version + 1, topics);
        shard.onMetadataUpdate(delta, image);
        append(shard.maybeCleanupShareGroupState(delta.deletedTopicIds));
    }

    private String consumerHeartbeat(String[] words) {
        var request = new ConsumerGroupHeartbeatRequestData().setGroupId("g").setMemberId(words[2]).setMemberEpoch(Integer.parseInt(words[3]))
            .setInstanceId(optional(words[4])).setRebalanceTimeoutMs(Integer.parseInt(words[5])).setSubscribedTopicNames(list(words[6]))
            .setServerAssignor(optional(words[7]));
        if (list(words[8]) != null) {
            Map<Long, List<Integer>> owned = new TreeMap<>();
            list(words[8]).stream().map(word -> word.split("/"))
                .forEach(p -> owned.computeIfAbsent(Long.parseLong(p[0]), id -> new ArrayList<>()).add(Integer.parseInt(p[1])));
            request.setTopicPartitions(owned.entrySet().stream().map(topic -> new ConsumerGroupHeartbeatRequestData.TopicPartitions()
                .setTopicId(new Uuid(0, topic.getKey())).setPartitions(topic.getValue())).toList());
        }
        var response = append(shard.consumerGroupHeartbeat(CONTEXT, request));
        return "0 " + response.memberEpoch() + " " + (response.assignment() == null ? "-"
            : show(response.assignment().topicPartitions().stream().flatMap(topic -> names(topic.topicId(), topic.partitions()))));
    }

    private String shareHeartbeat(String[] words) {
        var result = append(shard.shareGroupHeartbeat(CONTEXT, new ShareGroupHeartbeatRequestData().setGroupId("g").setMemberId(words[2])
            .setMemberEpoch(Integer.parseInt(words[3])).setSubscribedTopicNames(list(words[4]))));
        Map<Uuid, Set<Integer>> initialized = new HashMap<>();
        result.getValue().ifPresent(parameters -> {
            parameters.groupTopicPartitionData().topicsData().forEach(topic ->
                initialized.put(topic.topicId(), topic.partitions().stream().map(partition -> partition.partition()).collect(Collectors.toSet())));
            append(shard.initializeShareGroupState("g", initialized));
        });
        var response = result.getKey();
        return String.join(" ", "0", "" + response.memberEpoch(), response.assignment() == null ? "-"
            : show(response.assignment().topicPartitions().stream().flatMap(topic -> names(topic.topicId(), topic.partitions()))),
            initialized.isEmpty() ? "-" : show(initialized.entrySet().stream().flatMap(topic -> names(topic.getKey(), topic.getValue()))));
    }

    private String streamsHeartbeat(String bytes) {
        var request = new StreamsGroupHeartbeatRequestData(new ByteBufferAccessor(ByteBuffer.wrap(HexFormat.of().parseHex(bytes))), (short) 0);
        var result = append(shard.streamsGroupHeartbeat(CONTEXT, request));
        return "0 " + HexFormat.of().formatHex(MessageUtil.byteBufferToArray(MessageUtil.toByteBufferAccessor(result.data(), (short) 0).buffer())) + " "
            + result.creatableTopics().values().stream().map(topic -> topic.name() + "/" + topic.numPartitions()).sorted()
                .collect(Collectors.joining(",", "[", "]"));
    }

    private String commit(String[] words) {
        var partition = new OffsetCommitRequestData.OffsetCommitRequestPartition().setPartitionIndex(Integer.parseInt(words[6])).setCommittedOffset(1);
        var topic = new OffsetCommitRequestData.OffsetCommitRequestTopic().setName(words[5]).setTopicId(image.topics.get(words[5]).id)
            .setPartitions(List.of(partition));
        var request = new OffsetCommitRequestData().setGroupId("g").setMemberId(words[2]).setGenerationIdOrMemberEpoch(Integer.parseInt(words[3]))
            .setGroupInstanceId(optional(words[4])).setTopics(List.of(topic));
        return "" + append(shard.commitOffset(CONTEXT, request)).topics().get(0).partitions().get(0).errorCode();
    }

    private static Stream<String> names(Uuid topic, Collection<Integer> partitions) {
        return partitions.stream().map(partition -> topic.getLeastSignificantBits() + "/" + partition);
    }

    private static String show(Stream<String> names) {
        String list = names.sorted().collect(Collectors.joining(","));
        return list.isEmpty() ? "." : list;
    }

    private static String optional(String word) {
        return word.equals("-") ? null : word;
    }

    private static List<String> list(String word) {
        return word.equals("-") ? null : word.equals(".") ? List.of() : List.of(word.split(","));
    }
}
