import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java client with its default settings, as a client program of {@code jepsen clients}: two producers, and two consumers
 * for each group protocol. Any exception is fatal, because it would end an ordinary application.
 */
public final class Stalls {
    private static final long SEND_INTERVAL_MS = 50;

    private static volatile boolean producing = true;
    private static volatile boolean consuming = true;

    private Stalls() {}

    private interface Task {
        void run() throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        String servers = arguments[0];
        String topic = arguments[1];
        int partitions = Integer.parseInt(arguments[2]);
        List<Thread> threads = new ArrayList<>();
        for (String name : List.of("java-1", "java-2")) {
            emit("producer", "producer", name, "idempotent", true);
            threads.add(start(name, () -> produce(name, servers, topic, partitions)));
        }
        for (String protocol : List.of("classic", "consumer")) {
            String group = "java-" + protocol;
            for (String name : List.of(group + "-1", group + "-2")) {
                emit("consumer", "consumer", name, "group", group);
                Map<String, Object> settings = Map.of(
                        "bootstrap.servers", servers,
                        "group.id", group,
                        "group.protocol", protocol,
                        "auto.offset.reset", "earliest");
                threads.add(start(name, () -> consume(name, settings, topic)));
            }
        }
        emit("ready");

        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        while (input.readLine() != null) {
            producing = false;
        }
        producing = false;
        consuming = false;
        for (Thread thread : threads) {
            thread.join();
        }
    }

    private static void produce(String name, String servers, String topic, int partitions) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int next = 0; producing; next++) {
                int sequence = next;
                emit("sent", "producer", name, "sequence", sequence);
                var record = new ProducerRecord<String, String>(topic, sequence % partitions, null, name + ":" + sequence);
                producer.send(record, (metadata, error) -> {
                    if (error == null) {
                        emit("acknowledged", "producer", name, "sequence", sequence,
                                "partition", metadata.partition(), "offset", metadata.offset());
                    } else {
                        emit("send_failed", "producer", name, "sequence", sequence, "error", error.toString());
                    }
                });
                Thread.sleep(SEND_INTERVAL_MS);
            }
            emit("stopped", "producer", name);
        }
    }

    private static void consume(String name, Map<String, Object> settings, String topic) {
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (consuming) {
                for (var record : consumer.poll(Duration.ofMillis(500))) {
                    emit("read", "consumer", name, "partition", record.partition(), "offset", record.offset(),
                            "value", record.value());
                }
            }
        }
    }

    private static Thread start(String name, Task task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (Throwable error) {
                error.printStackTrace();
                emit("fatal", "source", name, "error", error.toString());
            }
        }, name);
        thread.start();
        return thread;
    }

    /** Prints an event. {@code fields} alternates between names and values. */
    private static void emit(String event, Object... fields) {
        var line = new StringBuilder("{\"event\":\"" + event + "\"");
        for (int at = 0; at < fields.length; at += 2) {
            Object value = fields[at + 1];
            if (value instanceof String text) {
                value = "\"" + text.replaceAll("[\"\\\\\\p{Cntrl}]", " ") + "\"";
            }
            line.append(",\"").append(fields[at]).append("\":").append(value);
        }
        System.out.println(line.append('}'));
    }
}
