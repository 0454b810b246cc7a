import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** As replay.py, with Java's consumer. */
public final class Replay {
    private Replay() {}

    public static void main(String[] arguments) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        int partitions = Integer.parseInt(arguments[2]);
        int consumers = Integer.parseInt(arguments[4]);
        for (int member = 0; member < consumers; member++) {
            List<TopicPartition> own = new ArrayList<>();
            for (int partition = member % partitions; partition < partitions; partition += consumers) {
                own.add(new TopicPartition(arguments[1], partition));
            }
            new Thread(() -> replay(arguments[0], own, new int[partitions], Long.parseLong(arguments[3]))).start();
        }
    }

    private static void replay(String bootstrap, List<TopicPartition> own, int[] read, long records) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(own);
            consumer.seekToBeginning(own);
            long left = own.size() * records;
            while (left > 0) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    ByteBuffer value = ByteBuffer.wrap(record.value());
                    if (value.getInt() != record.partition() || value.getInt() != read[record.partition()]++) {
                        throw new IllegalStateException("a wrong record: " + record);
                    }
                    left--;
                }
            }
        }
    }
}
