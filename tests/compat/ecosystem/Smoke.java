import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.apache.kafka.streams.tests.SmokeTestDriver;

/**
 * Runs the driver of Kafka's smoke test of Streams with Kafka's sizes, and waits between its two halves. The driver asks for the end of a
 * partition and then for its last stable offset, and fails if the second is higher: so the application must be idle by then.
 *
 * <p>Usage: Smoke BOOTSTRAP GUARANTEE FILE: prints "generated", and verifies when the file exists.
 */
public class Smoke {
  static final int KEYS = 20;
  static final int RECORDS_PER_KEY = 1000;

  public static void main(String[] args) throws Exception {
    var written = SmokeTestDriver.generate(args[0], KEYS, RECORDS_PER_KEY, Duration.ofSeconds(90));
    System.out.println("generated");
    while (!Files.exists(Path.of(args[2]))) {
      Thread.sleep(100);
    }
    SmokeTestDriver.verify(args[0], written, RECORDS_PER_KEY, args[1].equals("exactly_once_v2"));
  }
}
