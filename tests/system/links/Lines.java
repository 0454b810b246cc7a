import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** One producer writes each line of its input, and prints the result. Usage: Lines.java PROPERTIES TOPIC */
public class Lines {
    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        try (FileReader file = new FileReader(arguments[0])) {
            settings.load(file);
        }
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
                KafkaProducer<String, String> producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                try {
                    producer.send(new ProducerRecord<>(arguments[1], line)).get();
                    System.out.println("acknowledged " + line);
                } catch (ExecutionException error) {
                    System.out.println("failed " + line + " " + error.getCause());
                }
            }
        }
    }
}
