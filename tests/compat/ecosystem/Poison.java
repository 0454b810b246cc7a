import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.IntegerSerializer;

/**
 * A share consumer fails on every poll that has the poison record, with partitions on three brokers. The worker releases the
 * records, or closes, or does both. Every other record must be accepted.
 *
 * <p>Usage: Poison BOOTSTRAP ROUNDS
 */
public class Poison {
    private static final int RECORDS = 24;
    private static final int POISON = 3;
    private static final String TOPIC = "poisoned";

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> client = Map.of("bootstrap.servers", arguments[0]);
        try (var admin = Admin.create(client)) {
            admin.createTopics(List.of(new NewTopic(TOPIC, 3, (short) 3))).all().get();
            try (var producer = new KafkaProducer<>(client, new IntegerSerializer(), new IntegerSerializer())) {
                IntStream.range(0, RECORDS).forEach(value -> producer.send(new ProducerRecord<>(TOPIC, value % 3, null, value)));
            }
            for (int round = 0; round < Integer.parseInt(arguments[1]); round++) {
                for (var failure : List.of("release", "close", "release-close")) {
                    var group = failure + round;
                    var settings = List.of(set("share.auto.offset.reset", "earliest"), set("share.delivery.count.limit", "" + (2 + round % 2)));
                    admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), settings)).all().get();
                    var accepted = new TreeSet<Integer>();
                    while (!work(arguments[0], admin, group, accepted)) {
                        System.out.println(group + ": the worker starts again");
                    }
                    if (accepted.size() != RECORDS - 1) {
                        throw new IllegalStateException(group + " has accepted only " + accepted);
                    }
                }
            }
        }
    }

    private static AlterConfigOp set(String key, String value) {
        return new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET);
    }

    /** Returns whether the group has no lag. */
    private static boolean work(String bootstrap, Admin admin, String group, Set<Integer> accepted) throws Exception {
        Map<String, Object> options = Map.of("bootstrap.servers", bootstrap, "group.id", group, "share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(options, new IntegerDeserializer(), new IntegerDeserializer())) {
            consumer.subscribe(List.of(TOPIC));
            while (true) {
                var records = new ArrayList<ConsumerRecord<Integer, Integer>>();
                consumer.poll(Duration.ofMillis(500)).forEach(records::add);
                boolean fails = records.stream().anyMatch(record -> record.value() == POISON);
                if (!fails || group.startsWith("release")) {
                    records.forEach(record -> consumer.acknowledge(record, fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT));
                    consumer.commitSync();
                }
                if (fails && group.contains("close")) {
                    return false;
                }
                records.stream().filter(record -> !fails).forEach(record -> accepted.add(record.value()));
                if (records.isEmpty() && !accepted.isEmpty() && hasNoLag(admin, group)) {
                    return true;
                }
            }
        }
    }

    private static boolean hasNoLag(Admin admin, String group) throws Exception {
        var offsets = admin.listShareGroupOffsets(Map.of(group, new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo(group).get();
        return offsets.size() == 3 && offsets.values().stream().allMatch(info -> info != null && info.lag().orElse(-1L) == 0);
    }
}
