import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Arguments: bootstrap servers, topic, and a timestamp or "max". Prints the seconds of one lookup in all partitions by a default
 * client, the client's CPU seconds meanwhile, and then the offsets.
 */
public final class Seek {
    private Seek() {}

    private static long cpuNanos() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos();
    }

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        Map<TopicPartition, Long> offsets = new HashMap<>();
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
                var admin = Admin.create(settings)) {
            var partitions = consumer.partitionsFor(arguments[1]).stream().map(one -> new TopicPartition(one.topic(), one.partition())).toList();
            long cpu = cpuNanos();
            long began = System.nanoTime();
            if (arguments[2].equals("max")) {
                Map<TopicPartition, OffsetSpec> wanted = new HashMap<>();
                partitions.forEach(partition -> wanted.put(partition, OffsetSpec.maxTimestamp()));
                admin.listOffsets(wanted).all().get().forEach((partition, found) -> offsets.put(partition, found.offset()));
            } else {
                Map<TopicPartition, Long> wanted = new HashMap<>();
                partitions.forEach(partition -> wanted.put(partition, Long.parseLong(arguments[2])));
                consumer.offsetsForTimes(wanted).forEach((partition, found) -> offsets.put(partition, found.offset()));
            }
            System.out.println((System.nanoTime() - began) / 1e9);
            System.out.println((cpuNanos() - cpu) / 1e9);
        }
        offsets.values().forEach(System.out::println);
    }
}
