import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** As timed.py, with Java's producer. */
public final class Timed {
    private Timed() {}

    public static void main(String[] arguments) {
        int partitions = Integer.parseInt(System.getenv("PARTITIONS"));
        int rate = Integer.parseInt(arguments[2]);
        int unmeasured = rate * Integer.parseInt(arguments[3]);
        double[] latencies = new double[rate * Integer.parseInt(arguments[4])];
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        if (!arguments[5].equals("default")) {
            // Each open batch takes its whole size from buffer.memory, so "cramped" blocks in send().
            int batchBytes = arguments[5].equals("cramped") ? 262144 : Math.min(262144, (16 << 20) / partitions);
            settings.putAll(Map.of("batch.size", batchBytes, "linger.ms", 60, "max.request.size", 4194304));
        }
        byte[] value = new byte[1000];
        new Random(1).nextBytes(value);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.partitionsFor(arguments[1]);
            long began = System.nanoTime();
            for (int number = 0; number < unmeasured + latencies.length; number++) {
                long due = began + number * 1_000_000_000L / rate;
                if (due > System.nanoTime()) {
                    LockSupport.parkNanos(Math.max(1_000_000, due - System.nanoTime()));
                }
                int place = number - unmeasured;
                producer.send(new ProducerRecord<>(arguments[1], number / 10 % partitions, null, value), (result, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        Runtime.getRuntime().halt(1);
                    } else if (place >= 0) {
                        latencies[place] = (System.nanoTime() - due) / 1e6;
                    }
                });
            }
        }
        Arrays.sort(latencies);
        int count = latencies.length;
        System.out.println(latencies[count / 2] + " " + latencies[count / 100 * 99] + " " + latencies[count - 1]);
    }
}
