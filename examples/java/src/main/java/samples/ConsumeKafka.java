package samples;

import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints the values of a topic as a member of a consumer group, with Kafka's Java client. */
public final class ConsumeKafka {
    public static void main(String[] args) throws IOException {
        if (args.length != 3 && args.length != 4) {
            System.err.println("usage: ConsumeKafka BOOTSTRAP TOPIC GROUP [COUNT]");
            System.exit(2);
        }
        long remaining = args.length == 4 ? Long.parseLong(args[3]) : Long.MAX_VALUE;
        Map<String, Object> config = Map.of(
                "bootstrap.servers", args[0],
                "group.id", args[2],
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false);

        var stop = Terminal.stopOnSignal();
        // Closing the consumer leaves the group.
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[1]));
            while (remaining > 0 && !stop.get()) {
                // A poll can return more records than remain, so the loop commits only those that it printed.
                var printed = new HashMap<TopicPartition, OffsetAndMetadata>();
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    Terminal.print(record.value());
                    printed.put(new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1));
                    if (--remaining == 0) {
                        break;
                    }
                }
                try {
                    consumer.commitSync(printed); // Committing after processing gives at-least-once delivery.
                } catch (CommitFailedException | RebalanceInProgressException error) { // The next poll rejoins the group.
                    System.err.println("could not commit: " + error.getMessage());
                }
            }
        }
    }
}
