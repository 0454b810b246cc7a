import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.coordinator.group.api.assignor.ConsumerGroupPartitionAssignor;
import org.apache.kafka.coordinator.group.api.assignor.GroupAssignment;
import org.apache.kafka.coordinator.group.api.assignor.GroupSpec;
import org.apache.kafka.coordinator.group.api.assignor.MemberAssignment;
import org.apache.kafka.coordinator.group.api.assignor.PartitionAssignor;
import org.apache.kafka.coordinator.group.api.assignor.ShareGroupPartitionAssignor;
import org.apache.kafka.coordinator.group.api.assignor.SubscribedTopicDescriber;
import org.apache.kafka.coordinator.group.api.assignor.SubscriptionType;
import org.apache.kafka.coordinator.group.assignor.RangeAssignor;
import org.apache.kafka.coordinator.group.assignor.UniformAssignor;
import org.apache.kafka.coordinator.group.generated.ConsumerGroupTargetAssignmentMemberKey;
import org.apache.kafka.coordinator.group.generated.ConsumerGroupTargetAssignmentMemberValue;
import org.apache.kafka.coordinator.group.generated.ShareGroupTargetAssignmentMemberKey;
import org.apache.kafka.coordinator.group.generated.ShareGroupTargetAssignmentMemberValue;
import org.apache.kafka.coordinator.group.generated.StreamsGroupTargetAssignmentMemberKey;
import org.apache.kafka.coordinator.group.generated.StreamsGroupTargetAssignmentMemberValue;
import org.apache.kafka.coordinator.group.modern.MemberAssignmentImpl;
import org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor;
import org.apache.kafka.coordinator.group.streams.assignor.TaskAssignor;
import org.apache.kafka.coordinator.group.streams.assignor.TopologyDescriber;

/**
 * Assignors that give Kafka's coordinator our target assignment, because many assignments are equally good. Ours must cover the same
 * partitions as that of Kafka's assignor, and for consumers with one subscription it must be as even.
 */
public class OurTargets {
    static GroupRecords ours;
    /** With several subscriptions both assignors stop at a local optimum, so only these sums can be compared. */
    static long ourSquares;
    static long kafkasSquares;

    public static class Uniform implements ConsumerGroupPartitionAssignor {
        PartitionAssignor kafkas() { return new UniformAssignor(); }
        public String name() { return kafkas().name(); }

        public GroupAssignment assign(GroupSpec group, SubscribedTopicDescriber topics) {
            Map<String, MemberAssignment> members = new HashMap<>();
            for (String id : group.memberIds()) {
                var target = ours.value(new ConsumerGroupTargetAssignmentMemberKey().setGroupId("g").setMemberId(id),
                    ConsumerGroupTargetAssignmentMemberValue.class);
                members.put(id, new MemberAssignmentImpl(sets(target == null ? List.of() : target.topicPartitions(), t -> t.topicId(), t -> t.partitions())));
            }
            List<Map<Uuid, Set<Integer>>> own = members.values().stream().map(MemberAssignment::partitions).toList();
            List<Map<Uuid, Set<Integer>>> other = kafkas().assign(group, topics).members().values().stream().map(MemberAssignment::partitions).toList();
            require(all(own).equals(all(other)) && (group.subscriptionType() == SubscriptionType.HETEROGENEOUS || squares(own) <= squares(other)), own, other);
            ourSquares += squares(own);
            kafkasSquares += squares(other);
            return new GroupAssignment(members);
        }
    }

    public static class Range extends Uniform {
        PartitionAssignor kafkas() { return new RangeAssignor(); }
    }

    public static class Simple implements ShareGroupPartitionAssignor {
        public String name() { return "simple"; }

        public GroupAssignment assign(GroupSpec group, SubscribedTopicDescriber topics) {
            Map<String, MemberAssignment> members = new HashMap<>();
            for (String id : group.memberIds()) {
                var target = ours.value(new ShareGroupTargetAssignmentMemberKey().setGroupId("g").setMemberId(id),
                    ShareGroupTargetAssignmentMemberValue.class);
                members.put(id, new MemberAssignmentImpl(sets(target == null ? List.of() : target.topicPartitions(), t -> t.topicId(), t -> t.partitions())));
            }
            return new GroupAssignment(members);
        }
    }

    static class Sticky implements TaskAssignor {
        public String name() { return "sticky"; }

        public org.apache.kafka.coordinator.group.streams.assignor.GroupAssignment assign(
                org.apache.kafka.coordinator.group.streams.assignor.GroupSpec group, TopologyDescriber topology) {
            var other = new StickyTaskAssignor().assign(group, topology).members();
            var members = new HashMap<>(other);
            for (String id : group.members().keySet()) {
                var target = ours.value(new StreamsGroupTargetAssignmentMemberKey().setGroupId("g").setMemberId(id),
                    StreamsGroupTargetAssignmentMemberValue.class);
                target = target == null ? new StreamsGroupTargetAssignmentMemberValue() : target;
                members.put(id, new org.apache.kafka.coordinator.group.streams.assignor.MemberAssignment(
                    sets(target.activeTasks(), t -> t.subtopologyId(), t -> t.partitions()),
                    sets(target.standbyTasks(), t -> t.subtopologyId(), t -> t.partitions()), Map.of()));
            }
            require(all(members.values().stream().map(m -> m.activeTasks()).toList()).equals(all(other.values().stream().map(m -> m.activeTasks()).toList()))
                && all(members.values().stream().map(m -> m.standbyTasks()).toList()).equals(all(other.values().stream().map(m -> m.standbyTasks()).toList())),
                members, other);
            return new org.apache.kafka.coordinator.group.streams.assignor.GroupAssignment(members);
        }
    }

    private static <T, K> Map<K, Set<Integer>> sets(List<T> entries, Function<T, K> key, Function<T, List<Integer>> numbers) {
        Map<K, Set<Integer>> sets = new HashMap<>();
        entries.forEach(entry -> sets.put(key.apply(entry), new HashSet<>(numbers.apply(entry))));
        return sets;
    }

    private static <K> List<String> all(Collection<Map<K, Set<Integer>>> members) {
        return members.stream().flatMap(member -> member.entrySet().stream())
            .flatMap(entry -> entry.getValue().stream().map(number -> entry.getKey() + "/" + number)).sorted().toList();
    }

    /** The lower, the more even. */
    private static int squares(List<Map<Uuid, Set<Integer>>> members) {
        return members.stream().mapToInt(member -> all(List.of(member)).size()).map(load -> load * load).sum();
    }

    /** The first assignment of ours that failed its check. */
    static String problem;

    private static void require(boolean holds, Object own, Object other) {
        if (!holds) {
            problem = "our target is " + own + ", and Kafka's " + other;
        }
    }
}
