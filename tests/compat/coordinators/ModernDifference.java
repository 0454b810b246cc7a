import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.TreeSet;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.common.protocol.ByteBufferAccessor;

/** The replies and records in which the two sides differ after a command, and the intended reasons for that. */
class ModernDifference {
    private final String command;
    private final TreeSet<String> before;
    private final TreeSet<String> common;
    private final TreeSet<String> kafkas;
    private final TreeSet<String> ours;
    private final List<String> reasons = new ArrayList<>();

    ModernDifference(String command, TreeSet<String> before, TreeSet<String> kafkas, TreeSet<String> ours) {
        this.command = readable(command);
        this.before = before;
        this.kafkas = kafkas;
        this.ours = ours;
        common = new TreeSet<>(kafkas);
        common.retainAll(ours);
        kafkas.removeAll(common);
        ours.removeAll(common);
    }

    /** The reasons; `null` if some difference has none. */
    List<String> explain(boolean mayAssignEarly, KafkaModernGroups kafka) {
        if (kafka.assignedOnTimer) {
            return List.of("after the initial rebalance delay, the next heartbeat computes the target, not a timer");
        }
        String[] words = command.split(" ");
        String kafkaReply = line(kafkas, "reply ");
        String ourReply = line(ours, "reply ");
        if (kafkaReply.equals("reply 111") && line(before, "ConsumerGroupMemberMetadataKey{groupId=g;memberId=" + words[1]).contains("instanceId=" + words[3])) {
            return List.of("a static member may repeat its join");
        }
        if (mayAssignEarly && before.contains(target(kafkas)) && !target(ours).isEmpty()) {
            return List.of("the first assignment after a load or an initialization does not wait for the interval");
        }
        if (ourReply.matches(".* \\[(\\d,)*5] \\S+") && !target(kafkas).isEmpty() && before.contains(target(ours))) {
            return List.of("an assignment waits for the other threads of an instance that leaves");
        }
        if (words[0].equals("consumer") && words[2].equals("0") && !words[3].equals("-")
                && line(before, "ConsumerGroupMemberMetadataKey{groupId=g;memberId=" + words[1]).contains("instanceId=null")) {
            allow("a dynamic member that takes over an instance is removed first; Kafka keeps its subscription", "");
        }
        if (kafka.expiredTogether && !line(before, "ConsumerGroup").isEmpty()) {
            allow("members that expire together raise the group epoch once", "");
        }
        if (words[0].equals("topic")) {
            allow("a deleted topic leaves the list of share partitions with its next change", "ShareGroupStatePartitionMetadataKey");
        }
        if (words[0].equals("share") && !line(common, "reply 0").endsWith(" -") && !line(common, "reply 0").isEmpty()) {
            allow("an initialization raises the group epoch at once, not with the next heartbeat", "ShareGroupMetadataKey");
        }
        if (words[0].equals("streams") && kafkaReply.equals(ourReply.replaceFirst("^(reply 0 \\d+) \\S+", "$1 -")) && !words[3].equals("-")) {
            allow("a member that reports other tasks gets its assignment again", "reply ");
        }
        String epoch = target(ours).split(";")[0];
        if (!epoch.isEmpty() && (target(before).isEmpty() || target(before).startsWith(epoch + ";")) && !epoch.startsWith("Share")) {
            allow("the target assignment of an empty group has the time of the last departure", epoch + ";");
        }
        return kafkas.isEmpty() && ours.isEmpty() ? reasons : null;
    }

    /** The epoch and the time of the target assignment. */
    static String target(TreeSet<String> lines) {
        return lines.stream().filter(line -> line.contains("TargetAssignmentMetadataKey")).findAny().orElse("");
    }

    /** Excuses the lines that begin with `prefix`. */
    private void allow(String reason, String prefix) {
        if (kafkas.removeIf(line -> line.startsWith(prefix)) | ours.removeIf(line -> line.startsWith(prefix))) {
            reasons.add(reason);
        }
    }

    /** The first line that begins with `prefix`; empty if there is none. */
    private static String line(TreeSet<String> lines, String prefix) {
        return lines.stream().filter(line -> line.startsWith(prefix)).findFirst().orElse("");
    }

    static String readable(String command) {
        if (!command.startsWith("streams")) {
            return command;
        }
        var request = new StreamsGroupHeartbeatRequestData(new ByteBufferAccessor(ByteBuffer.wrap(HexFormat.of().parseHex(command.split(" ")[1]))), (short) 0);
        return String.join(" ", "streams", request.memberId(), "" + request.memberEpoch(),
            request.activeTasks() == null ? "-" : GroupRecords.canonical(request.activeTasks()) + GroupRecords.canonical(request.standbyTasks()));
    }

    @Override
    public String toString() {
        StringBuilder text = new StringBuilder();
        kafkas.forEach(line -> text.append("  Kafka: " + line + "\n"));
        ours.forEach(line -> text.append("  ours:  " + line + "\n"));
        return text.toString();
    }
}
