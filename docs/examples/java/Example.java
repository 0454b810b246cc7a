import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Produces three records to the topic "orders" and reads them in a consumer group. */
public final class Example {
    private static final String TOPIC = "orders";
    private static final List<String> ITEMS = List.of("tea", "rice", "salt");

    public static void main(String[] arguments) throws ExecutionException, InterruptedException, TimeoutException {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        produce();
        consume();
    }

    /** The settings that producers, consumers and admin clients share. */
    private static Properties connection() {
        var settings = new Properties();
        settings.put("bootstrap.servers", required("BOOTSTRAP_SERVERS"));
        // TLS
        if (System.getenv("SSL_CA_LOCATION") != null) {
            settings.put("security.protocol", "SSL");
            settings.put("ssl.truststore.type", "PEM");
            settings.put("ssl.truststore.location", required("SSL_CA_LOCATION"));
        }
        // SCRAM over TLS
        if (System.getenv("SASL_USERNAME") != null) {
            settings.put("security.protocol", "SASL_SSL");
            settings.put("sasl.mechanism", "SCRAM-SHA-512");
            settings.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required"
                    + " username=" + quoted(required("SASL_USERNAME")) + " password=" + quoted(required("SASL_PASSWORD")) + ";");
        }
        return settings;
    }

    private static void produce() throws ExecutionException, InterruptedException {
        try (var producer = new KafkaProducer<>(connection(), new StringSerializer(), new StringSerializer())) {
            for (String item : ITEMS) {
                producer.send(new ProducerRecord<>(TOPIC, "java", item)).get();
            }
        }
    }

    private static void consume() throws TimeoutException {
        var settings = connection();
        settings.put("group.id", "billing");
        settings.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(TOPIC));
            var deadline = Instant.now().plusSeconds(30);
            int count = 0;
            while (count < ITEMS.size()) {
                if (Instant.now().isAfter(deadline)) {
                    throw new TimeoutException("the records did not arrive within 30 s");
                }
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(record.key() + ": " + record.value());
                    count++;
                }
            }
            consumer.commitSync();
        }
    }

    private static String required(String variable) {
        return Objects.requireNonNull(System.getenv(variable), variable + " is not set");
    }

    /** A string in the syntax of JAAS. */
    private static String quoted(String text) {
        return '"' + text.replace("\\", "\\\\").replace("\"", "\\\"") + '"';
    }
}
