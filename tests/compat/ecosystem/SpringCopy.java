import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.transaction.KafkaTransactionManager;

/**
 * A listener container of Spring Kafka copies a topic in transactions, until it is stopped.
 *
 * <p>Usage: SpringCopy BOOTSTRAP INPUT OUTPUT
 */
public final class SpringCopy {
    private SpringCopy() {}

    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> producing = Map.of("bootstrap.servers", arguments[0]);
        var producers = new DefaultKafkaProducerFactory<>(producing, new StringSerializer(), new StringSerializer());
        producers.setTransactionIdPrefix("spring-");
        KafkaTemplate<String, String> template = new KafkaTemplate<>(producers);

        ContainerProperties listening = new ContainerProperties(arguments[1]);
        listening.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        BatchMessageListener<String, String> copy = records -> records.forEach(record -> template.send(arguments[2], record.value()));
        listening.setMessageListener(copy);
        Map<String, Object> consuming = Map.of("bootstrap.servers", arguments[0], "group.id", "spring", "auto.offset.reset", "earliest");
        var consumers = new DefaultKafkaConsumerFactory<>(consuming, new StringDeserializer(), new StringDeserializer());
        new KafkaMessageListenerContainer<>(consumers, listening).start();
        new CountDownLatch(1).await();
    }
}
