import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.QueryableStoreTypes;
import org.apache.kafka.streams.state.Stores;

/**
 * Keeps the topic "input" in a state store, exactly once, and prints the store.
 *
 * <p>Arguments: BOOTSTRAP STATE_DIRECTORY NEW_RECORDS [CHANGELOG_SETTING=VALUE]...
 */
public class StateStore {
    public static void main(String[] arguments) throws InterruptedException {
        Properties properties = new Properties();
        properties.putAll(Map.of("application.id", "table", "bootstrap.servers", arguments[0], "state.dir", arguments[1],
                "processing.guarantee", "exactly_once_v2", "statestore.cache.max.bytes", "0", "group.instance.id", "one",
                "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class));
        Map<String, String> changelog = new HashMap<>();
        for (int i = 3; i < arguments.length; i++) {
            changelog.put(arguments[i].split("=")[0], arguments[i].split("=")[1]);
        }
        CountDownLatch pending = new CountDownLatch(Integer.parseInt(arguments[2]));
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("input").toTable(Materialized.as(Stores.persistentKeyValueStore("store")).withLoggingEnabled(changelog))
                .toStream().foreach((key, value) -> pending.countDown());
        try (KafkaStreams streams = new KafkaStreams(builder.build(), properties)) {
            streams.start();
            while (pending.getCount() > 0 || streams.state() != KafkaStreams.State.RUNNING) {
                if (streams.state().hasCompletedShutdown()) {
                    throw new IllegalStateException("the application has failed");
                }
                Thread.sleep(100);
            }
            try (var all = streams.store(StoreQueryParameters.fromNameAndType("store", QueryableStoreTypes.keyValueStore())).all()) {
                all.forEachRemaining(entry -> System.out.println(entry.key + " " + entry.value));
            }
        }
    }
}
