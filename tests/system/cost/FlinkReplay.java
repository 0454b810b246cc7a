import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.connector.kafka.source.reader.deserializer.KafkaRecordDeserializationSchema;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;
import org.apache.kafka.common.serialization.Deserializer;

/**
 * A Flink job reads a topic from a point in time, and checks each record. The job prints the seconds from the first record to the end of the
 * third quarter, and to the last record.
 *
 * <p>Usage: FlinkReplay BOOTSTRAP TOPIC PARTITIONS RECORDS_PER_PARTITION FIRST_RECORD FIRST_TIMESTAMP MAX_DRIFT_MS. A drift of 0 turns watermark
 * alignment off.
 */
public final class FlinkReplay {
    private static int[] next;
    private static long left;
    private static long lastQuarter;
    private static long began;

    private FlinkReplay() {}

    public static void main(String[] arguments) throws Exception {
        int first = Integer.parseInt(arguments[4]);
        next = new int[Integer.parseInt(arguments[2])];
        Arrays.fill(next, first);
        left = next.length * (Long.parseLong(arguments[3]) - first);
        lastQuarter = left / 4;
        WatermarkStrategy<Long> watermarks = WatermarkStrategy.forMonotonousTimestamps();
        Duration drift = Duration.ofMillis(Long.parseLong(arguments[6]));
        if (!drift.isZero()) {
            watermarks = watermarks.withWatermarkAlignment("all", drift, Duration.ofMillis(10));
        }
        KafkaSource<Long> source = KafkaSource.<Long>builder()
                .setBootstrapServers(arguments[0])
                .setTopics(arguments[1])
                .setStartingOffsets(OffsetsInitializer.timestamp(Long.parseLong(arguments[5])))
                .setDeserializer(KafkaRecordDeserializationSchema.valueOnly(Identity.class))
                .build();
        StreamExecutionEnvironment job = StreamExecutionEnvironment.createLocalEnvironment(1);
        job.getConfig().setAutoWatermarkInterval(10);
        job.fromSource(source, watermarks, "history", Types.LONG).filter(FlinkReplay::check).sinkTo(new DiscardingSink<>());
        job.execute();
    }

    private static boolean check(long identity) {
        int partition = (int) (identity >> 32);
        if ((int) identity != next[partition]++) {
            System.err.println("partition " + partition + " has record " + (int) identity + " in place of " + (next[partition] - 1));
            Runtime.getRuntime().halt(1);
        }
        began = began == 0 ? System.nanoTime() : began;
        if (--left == lastQuarter || left == 0) {
            System.out.println((System.nanoTime() - began) / 1e9);
        }
        if (left == 0) {
            Runtime.getRuntime().halt(0);
        }
        return false;
    }

    /** The partition and the number with which a value begins. */
    public static final class Identity implements Deserializer<Long> {
        @Override
        public Long deserialize(String topic, byte[] value) {
            return ByteBuffer.wrap(value).getLong();
        }
    }
}
