package samples;

import java.io.IOException;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes each line of standard input to a topic with Kafka's Java client. The first word of a line is its key. */
public final class ProduceKafka {
    public static void main(String[] args) throws IOException {
        if (args.length != 2) {
            System.err.println("usage: ProduceKafka BOOTSTRAP TOPIC");
            System.exit(2);
        }
        // The client is idempotent by default, so its retries append no duplicates.
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        var failure = new AtomicReference<Exception>();
        // Closing the producer waits until every record is acknowledged or has failed.
        try (var input = Terminal.input();
                var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (String line; failure.get() == null && (line = input.readLine()) != null; ) {
                var record = new ProducerRecord<>(args[1], line.split(" ", 2)[0], line);
                producer.send(record, (metadata, error) -> failure.compareAndSet(null, error));
            }
        }
        if (failure.get() != null) {
            throw new IOException("a record failed", failure.get());
        }
    }
}
