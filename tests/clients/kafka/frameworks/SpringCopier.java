// Copies a topic with a transactional listener of Spring Kafka for go/exactlyonce: SpringCopier ADDRESSES.

import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.event.ConsumerStoppedEvent;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.util.backoff.FixedBackOff;

public class SpringCopier {
    public static void main(String[] args) {
        var producers = new DefaultKafkaProducerFactory<>(
                Map.of("bootstrap.servers", args[0], "transaction.timeout.ms", 15_000),
                new StringSerializer(), new StringSerializer());
        producers.setTransactionIdPrefix("copier-");
        var template = new KafkaTemplate<>(producers);
        var consumers = new DefaultKafkaConsumerFactory<>(
                Map.of("bootstrap.servers", args[0], "group.id", "copiers", "auto.offset.reset", "earliest",
                        "isolation.level", "read_committed", "session.timeout.ms", 6000, "heartbeat.interval.ms", 1000),
                new StringDeserializer(), new StringDeserializer());

        BatchMessageListener<String, String> listener = records -> {
            records.forEach(record -> template.send("output", record.key(), record.value()));
            if (ThreadLocalRandom.current().nextInt(5) == 0) {
                template.flush();
                throw new IllegalStateException("a deliberate rollback");
            }
        };
        var properties = new ContainerProperties("input");
        properties.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        properties.setMessageListener(listener);
        var container = new KafkaMessageListenerContainer<>(consumers, properties);
        // The default skips a record after ten failures.
        container.setAfterRollbackProcessor(
                new DefaultAfterRollbackProcessor<>(new FixedBackOff(0, FixedBackOff.UNLIMITED_ATTEMPTS)));
        container.setApplicationEventPublisher(event -> {
            if (event instanceof ConsumerStoppedEvent) {
                Runtime.getRuntime().halt(1);
            }
        });
        container.start();
    }
}
