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
    List<String> explain() {
        List<String> reasons = new ArrayList<>();
        return kafkas.isEmpty() && ours.isEmpty() ? reasons : null;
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
