import java.nio.ByteBuffer;
import java.util.List;
import java.util.Properties;
import java.util.UUID;
import java.util.stream.IntStream;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;

/**
 * One task of Kafka Streams merges the topics PREFIX0, PREFIX1 and so on in time order, checks each record, and prints the seconds from the first
 * record to the last. Streams pauses the inputs that are ahead.
 *
 * <p>Usage: StreamsReplay BOOTSTRAP PREFIX TOPICS RECORDS_PER_TOPIC STATE_DIRECTORY
 */
public final class StreamsReplay {
    private static int[] next;
    private static long left;
    private static long began;

    private StreamsReplay() {}

    public static void main(String[] arguments) {
        next = new int[Integer.parseInt(arguments[2])];
        left = next.length * Long.parseLong(arguments[3]);
        List<String> topics = IntStream.range(0, next.length).mapToObj(number -> arguments[1] + number).toList();
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(topics, Consumed.with(Serdes.ByteArray(), Serdes.ByteArray())).foreach((key, value) -> check(ByteBuffer.wrap(value)));
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", "replay-" + UUID.randomUUID());
        settings.put("state.dir", arguments[4]);
        new KafkaStreams(builder.build(), settings).start();
    }

    private static void check(ByteBuffer value) {
        int topic = value.getInt();
        int number = value.getInt();
        if (number != next[topic]++) {
            System.err.println("topic " + topic + " has record " + number + " in place of " + (next[topic] - 1));
            Runtime.getRuntime().halt(1);
        }
        began = began == 0 ? System.nanoTime() : began;
        if (--left == 0) {
            System.out.println((System.nanoTime() - began) / 1e9);
            Runtime.getRuntime().halt(0);
        }
    }
}
