import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.Subtopology;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.TaskIds;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.TopicInfo;
import org.apache.kafka.common.message.StreamsGroupHeartbeatResponseData;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.MessageUtil;

/** Random commands for one group, from members that mostly follow the protocol. */
class ModernCommands {
    static final List<String> TYPES = List.of("consumer", "share", "streams");
    private static final List<String> SUBSCRIPTIONS = List.of("t", "t", "t,u", "t,u", "u,v", "t,u,v");

    private final SplittableRandom random;
    private final String type;
    private final Map<String, Member> members = new HashMap<>();
    private final Deque<String> planned = new ArrayDeque<>(List.of("topic t 1 3", "topic u 2 3", "topic v 3 1"));
    private Member sender;
    private int nextTopicId = 10;
    long now = CompareGroups.BEGIN_MS;

    private static class Member {
        int epoch;
        int previousEpoch;
        String assigned = ".";
        String assignedBefore = ".";
        StreamsGroupHeartbeatResponseData tasks = new StreamsGroupHeartbeatResponseData();
        StreamsGroupHeartbeatResponseData tasksBefore = tasks;
    }

    ModernCommands(SplittableRandom random, String type) {
        this.random = random;
        this.type = type;
    }

    /** Without its time, which is `now`. */
    String next(KafkaModernGroups.Image image) {
        now += 1 + (oneIn(100) ? random.nextInt(50_000) : oneIn(3) ? random.nextInt(2_000) : 0);
        String id = pick(List.of("a", "b", "c", "d", "e"));
        sender = members.computeIfAbsent(id, key -> new Member());
        String instance = type.equals("consumer") && id.compareTo("c") >= 0 && !oneIn(30) ? (id.equals("c") ? "i" : "j") : "-";
        int epoch = oneIn(15) ? pick(List.of(0, -1, instance.equals("-") ? -1 : -2, sender.previousEpoch, Math.max(0, sender.epoch + 1))) : sender.epoch;
        int choice = random.nextInt(100);
        if (!planned.isEmpty()) {
            return planned.remove();
        } else if (choice < 1) {
            return "load";
        } else if (choice < 3) {
            return changeTopic(image);
        } else if (choice < 15 && epoch > 0 && image.topics().containsKey("t")) {
            return String.join(" ", "commit", id, "" + (oneIn(2) ? epoch : 1 + random.nextInt(epoch)), instance, "t", "" + random.nextInt(3));
        }
        boolean isFull = epoch == 0 || oneIn(10);
        String topics = isFull ? pick(SUBSCRIPTIONS) : "-";
        return switch (type) {
            case "consumer" -> String.join(" ", "consumer", id, "" + epoch, instance, isFull ? pick(List.of("8000", "300000")) : "-1", topics,
                oneIn(20) ? pick(List.of("uniform", "range")) : "-", epoch == 0 ? "." : oneIn(3) ? "-" : oneIn(5) ? sender.assignedBefore : sender.assigned);
            case "share" -> String.join(" ", "share", id, "" + epoch, topics);
            default -> "streams " + HexFormat.of().formatHex(MessageUtil.byteBufferToArray(
                MessageUtil.toByteBufferAccessor(streamsHeartbeat(id, epoch), (short) 0).buffer()));
        };
    }

    private String changeTopic(KafkaModernGroups.Image image) {
        String name = pick(List.of("t", "u", "v"));
        KafkaModernGroups.Topic topic = image.topics().get(name);
        if (type.equals("streams")) {
            planned.addAll(List.of("topic r 0 0", "topic c 0 0"));
            if (!name.equals("v")) {
                int count = 1 + random.nextInt(5);
                planned.addAll(List.of("topic t " + nextTopicId++ + " " + count, "topic u " + nextTopicId++ + " " + (oneIn(8) ? 6 : count)));
            }
            return oneIn(3) ? "topic t 0 0" : "pass";
        } else if (topic == null || topic.partitionCount() > 8 || oneIn(4)) {
            return "topic " + name + " " + nextTopicId++ + " " + random.nextInt(5);
        }
        return "topic " + name + " " + topic.id().getLeastSignificantBits() + " " + (topic.partitionCount() + 1);
    }

    /** Subtopology `0` joins `t` and `u` and writes `r`; subtopology `1` reads `r` and has the changelog `c`. */
    private StreamsGroupHeartbeatRequestData streamsHeartbeat(String id, int epoch) {
        var request = new StreamsGroupHeartbeatRequestData().setGroupId("g").setMemberId(id).setMemberEpoch(epoch);
        // Kafka forgets the request if it comes with the heartbeat that creates the group.
        request.setShutdownApplication(epoch != 0 && oneIn(1000));
        var reported = epoch == 0 ? new StreamsGroupHeartbeatResponseData() : oneIn(5) ? sender.tasksBefore : sender.tasks;
        if (epoch == 0 || !oneIn(3)) {
            request.setActiveTasks(ids(reported.activeTasks())).setStandbyTasks(ids(reported.standbyTasks())).setWarmupTasks(List.of());
        }
        if (epoch == 0) {
            var together = new StreamsGroupHeartbeatRequestData.CopartitionGroup().setSourceTopics(List.of((short) 0, (short) 1));
            var first = new Subtopology().setSubtopologyId("0").setSourceTopics(List.of("t", "u")).setRepartitionSinkTopics(List.of("r"))
                .setCopartitionGroups(List.of(together));
            var second = new Subtopology().setSubtopologyId("1").setRepartitionSourceTopics(List.of(new TopicInfo().setName("r")))
                .setStateChangelogTopics(!members.values().stream().allMatch(member -> member.previousEpoch == 0) && oneIn(20) ? List.of()
                    : List.of(new TopicInfo().setName("c")));
            request.setTopology(new StreamsGroupHeartbeatRequestData.Topology().setSubtopologies(List.of(first, second)))
                .setRebalanceTimeoutMs(pick(List.of(8_000, 300_000))).setProcessId("p" + id.charAt(0) % 3).setClientTags(List.of());
        }
        return request;
    }

    private static List<TaskIds> ids(List<StreamsGroupHeartbeatResponseData.TaskIds> tasks) {
        return tasks == null ? List.of() : tasks.stream().map(t -> new TaskIds().setSubtopologyId(t.subtopologyId()).setPartitions(t.partitions())).toList();
    }

    static StreamsGroupHeartbeatResponseData streamsResponse(String bytes) {
        return new StreamsGroupHeartbeatResponseData(new ByteBufferAccessor(ByteBuffer.wrap(HexFormat.of().parseHex(bytes))), (short) 0);
    }

    /** The sender of a heartbeat gets its reply, unless that is lost. */
    void learn(String command, String reply) {
        if (!command.startsWith(type) || oneIn(20)) {
            return;
        }
        String[] words = reply.split(" ");
        int epoch = 0;
        if (words[0].equals("0") && type.equals("streams")) {
            var response = streamsResponse(words[1]);
            epoch = response.memberEpoch();
            if (response.activeTasks() != null) {
                sender.tasksBefore = sender.tasks;
                sender.tasks = response;
            }
            for (String topic : words[2].replaceAll("[\\[\\]]", "").split(",")) {
                if (!topic.isEmpty() && oneIn(2)) {
                    planned.add("topic " + topic.replace("/", " " + nextTopicId++ + " "));
                }
            }
        } else if (words[0].equals("0")) {
            epoch = Integer.parseInt(words[1]);
            if (!words[2].equals("-")) {
                sender.assignedBefore = sender.assigned;
                sender.assigned = words[2];
            }
        }
        if (epoch != sender.epoch) {
            sender.previousEpoch = sender.epoch;
            sender.epoch = Math.max(0, epoch);
        }
    }

    private boolean oneIn(int count) {
        return random.nextInt(count) == 0;
    }

    private <T> T pick(List<T> from) {
        return from.get(random.nextInt(from.size()));
    }
}
