import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** As records/main.go, with Java's consumer. */
public final class Records {
    private Records() {}

    public static void main(String[] arguments) {
        var awaited = new HashSet<>(Arrays.asList(arguments).subList(2, arguments.length));
        var partitions = awaited.stream().map(last -> last.split(":")).map(last -> new TopicPartition(last[0], Integer.parseInt(last[1]))).toList();
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "isolation.level", arguments[1], "fetch.max.wait.ms", 100);
        var out = new StringBuilder();
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            while (!awaited.isEmpty()) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    String place = record.topic() + ":" + record.partition() + ":" + record.offset();
                    out.append(place + " " + record.timestamp() + field(record.key()) + field(record.value()));
                    for (var header : record.headers()) {
                        out.append(field(header.key().getBytes(StandardCharsets.UTF_8)) + field(header.value()));
                    }
                    out.append('\n');
                    awaited.remove(place);
                }
            }
        }
        System.out.print(out);
    }

    private static String field(byte[] bytes) {
        return bytes == null ? " -" : " x" + HexFormat.of().formatHex(bytes);
    }
}
