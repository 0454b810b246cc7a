import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes the files of parquet_streams.py at full speed, with default settings except for the codec. An empty key is sent as null.
 *
 * <p>Usage: Produce.java BOOTSTRAP [TOPIC CODEC FILE REPETITIONS]…
 */
public final class Produce {
    private Produce() {}

    public static void main(String[] arguments) throws IOException {
        for (int at = 1; at < arguments.length; at += 4) {
            Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "compression.type", arguments[at + 1]);
            var file = ByteBuffer.wrap(Files.readAllBytes(Path.of(arguments[at + 2])));
            try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
                for (int left = Integer.parseInt(arguments[at + 3]); left > 0; left--) {
                    send(producer, arguments[at], file.rewind());
                }
            }
        }
    }

    private static void send(KafkaProducer<byte[], byte[]> producer, String topic, ByteBuffer file) {
        while (file.hasRemaining()) {
            long timestamp = file.getLong();
            byte[] key = new byte[file.getInt()];
            byte[] value = new byte[file.getInt()];
            file.get(key).get(value);
            producer.send(new ProducerRecord<>(topic, null, timestamp, key.length == 0 ? null : key, value), (_, error) -> {
                if (error != null) {
                    error.printStackTrace();
                    Runtime.getRuntime().halt(1);
                }
            });
        }
    }
}
