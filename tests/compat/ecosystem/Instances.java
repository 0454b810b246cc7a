import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import java.util.stream.IntStream;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.TaskMetadata;
import org.apache.kafka.streams.ThreadMetadata;
import org.apache.kafka.streams.errors.StreamsException;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.QueryableStoreTypes;
import org.apache.kafka.streams.state.Stores;

/**
 * Four instances with two threads each join a streams group that has one standby for each task. Interactive queries must find
 * every key, and the tasks of an instance that leaves must go to their standbys.
 *
 * <p>Usage: Instances BOOTSTRAP STATE_DIRECTORY GROUP TOPIC, for a topic of 12 partitions.
 */
public class Instances {
    private static final int TASKS = 12;
    private static final int KEYS = 200;
    private static final TreeMap<Integer, KafkaStreams> BY_PORT = new TreeMap<>();

    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> client = Map.of("bootstrap.servers", arguments[0]);
        try (var producer = new KafkaProducer<>(client, new StringSerializer(), new StringSerializer())) {
            IntStream.range(0, KEYS).forEach(key -> producer.send(new ProducerRecord<>(arguments[3], "key" + key, "value")));
        }
        for (int port = 1; port <= 4; port++) {
            BY_PORT.put(port, start(arguments, port));
            await("the assignment of " + port + " instances", Instances::isSettled);
        }
        await("every key", () -> IntStream.range(0, KEYS).allMatch(key -> isFound("key" + key)));

        var local = new TreeMap<Integer, Set<Integer>>();
        BY_PORT.forEach((port, streams) -> {
            local.put(port, tasks(streams, ThreadMetadata::activeTasks));
            local.get(port).addAll(tasks(streams, ThreadMetadata::standbyTasks));
        });
        var leave = CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP);
        BY_PORT.remove(2).close(leave.withTimeout(Duration.ofSeconds(60)));
        await("the assignment after the leave", Instances::isSettled);
        BY_PORT.forEach((port, streams) -> {
            var cold = tasks(streams, ThreadMetadata::activeTasks);
            cold.removeAll(local.get(port));
            if (!cold.isEmpty()) {
                exit(1, "instance " + port + " had no state of the tasks " + cold + ": " + local);
            }
        });
        exit(0, "all keys are found, and all tasks had their state");
    }

    private static KafkaStreams start(String[] arguments, int port) {
        var builder = new StreamsBuilder();
        builder.table(arguments[3], Consumed.with(Serdes.String(), Serdes.String()), Materialized.as(Stores.inMemoryKeyValueStore("store")));
        var properties = new Properties();
        properties.put("bootstrap.servers", arguments[0]);
        properties.put("state.dir", arguments[1] + "/" + port);
        properties.put("application.id", arguments[2]);
        properties.put("application.server", "localhost:" + port);
        properties.put("group.protocol", "streams");
        properties.put("num.stream.threads", 2);
        var streams = new KafkaStreams(builder.build(), properties);
        streams.start();
        return streams;
    }

    private static Set<Integer> tasks(KafkaStreams streams, Function<ThreadMetadata, Set<TaskMetadata>> role) {
        var found = new HashSet<Integer>();
        streams.metadataForLocalThreads().forEach(thread -> role.apply(thread).forEach(task -> found.add(task.taskId().partition())));
        return found;
    }

    private static boolean isSettled() {
        List<Integer> active = new ArrayList<>();
        List<Integer> standby = new ArrayList<>();
        for (var streams : BY_PORT.values()) {
            var threads = streams.metadataForLocalThreads();
            if (streams.state() != KafkaStreams.State.RUNNING || threads.stream().anyMatch(thread -> thread.activeTasks().isEmpty())) {
                return false;
            }
            active.addAll(tasks(streams, ThreadMetadata::activeTasks));
            standby.addAll(tasks(streams, ThreadMetadata::standbyTasks));
        }
        return active.size() == TASKS && standby.size() == (BY_PORT.size() > 1 ? TASKS : 0);
    }

    private static boolean isFound(String key) {
        try {
            var host = BY_PORT.firstEntry().getValue().queryMetadataForKey("store", key, new StringSerializer()).activeHost();
            var owner = BY_PORT.get(host.port());
            return owner != null && owner.store(StoreQueryParameters.fromNameAndType("store", QueryableStoreTypes.keyValueStore())).get(key) != null;
        } catch (StreamsException | NullPointerException rebalancing) {
            return false;
        }
    }

    /** The condition must hold for three seconds, which is longer than the interval of assignments. */
    private static void await(String what, BooleanSupplier condition) throws InterruptedException {
        for (int held = 0, attempts = 0; held < 15; attempts++) {
            if (attempts > 600) {
                exit(1, "no " + what);
            }
            held = condition.getAsBoolean() ? held + 1 : 0;
            Thread.sleep(200);
        }
    }

    private static void exit(int status, String message) {
        System.out.println(message);
        Runtime.getRuntime().halt(status);
    }
}
