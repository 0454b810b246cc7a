import java.io.FileReader;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Produced;

/**
 * An application that does nothing wrong: a producer, Kafka Streams with exactly-once processing, and a consumer.
 * Prints a line when a record is acknowledged, and when it arrives: the event, the key, and the milliseconds of the sending and of the
 * event. Exits at the first error.
 *
 * <p>Arguments: CLIENT_PROPERTIES
 */
public final class Bystander {
    private Bystander() {}

    public static void main(String[] arguments) throws IOException {
        Properties settings = new Properties();
        try (var file = new FileReader(arguments[0])) {
            settings.load(file);
        }
        Thread.setDefaultUncaughtExceptionHandler((_, error) -> fail(error));
        new Thread(() -> produce(settings)).start();
        try (var streams = copier(settings); var consumer = new KafkaConsumer<>(settings, new LongDeserializer(), new LongDeserializer())) {
            streams.start();
            consumer.subscribe(List.of("bystander-out"));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    print("arrived", record.key(), record.value());
                }
            }
        }
    }

    private static KafkaStreams copier(Properties settings) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<Long, Long>stream("bystander-in").to("bystander-out", Produced.streamPartitioner((_, key, _, _) -> Optional.of(Set.of((int) (key % 3)))));
        Properties own = new Properties();
        own.putAll(settings);
        own.remove("group.id");
        own.put("application.id", "bystander-copier");
        own.put("group.protocol", "streams");
        own.put("processing.guarantee", "exactly_once_v2");
        own.put("default.key.serde", "org.apache.kafka.common.serialization.Serdes$LongSerde");
        own.put("default.value.serde", "org.apache.kafka.common.serialization.Serdes$LongSerde");
        KafkaStreams streams = new KafkaStreams(builder.build(), own);
        streams.setUncaughtExceptionHandler(error -> {
            fail(error);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        return streams;
    }

    private static void produce(Properties settings) {
        try (var producer = new KafkaProducer<>(settings, new LongSerializer(), new LongSerializer())) {
            for (long number = 0;; number++) {
                var record = new ProducerRecord<>("bystander-in", (int) (number % 3), number, System.currentTimeMillis());
                producer.send(record, (_, error) -> {
                    if (error != null) {
                        fail(error);
                    }
                    print("acknowledged", record.key(), record.value());
                });
                Thread.sleep(100);
            }
        } catch (InterruptedException error) {
            fail(error);
        }
    }

    private static void print(String event, long key, long sentMs) {
        System.out.println(event + " " + key + " " + sentMs + " " + System.currentTimeMillis());
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
