import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Reads partitions with the Java client. tests/clients/with-readers describes the input and the output. */
final class LogReader {
    private static final int CONCURRENT_READS = 8;
    private static final Duration READ_TIMEOUT = Duration.ofMinutes(3);

    public static void main(String[] arguments) throws Exception {
        String input = new String(System.in.readAllBytes(), StandardCharsets.UTF_8);
        ExecutorService pool = Executors.newFixedThreadPool(CONCURRENT_READS);
        try {
            List<Future<String>> reads = input.lines().map(line -> pool.submit(() -> read(arguments[0], line))).toList();
            for (Future<String> records : reads) {
                System.out.println(records.get() + "end");
            }
        } finally {
            pool.shutdownNow();
        }
    }

    private static String read(String servers, String request) {
        String[] words = request.split(" ");
        TopicPartition partition = new TopicPartition(words[0], Integer.parseInt(words[1]));
        long from = Long.parseLong(words[2]);
        long end = Long.parseLong(words[3]);
        Map<String, Object> settings = connection(servers);
        settings.put("isolation.level", words[4]);
        settings.put("max.partition.fetch.bytes", words[5]);
        settings.put("client.rack", words[6].equals("-") ? "" : words[6]);
        settings.put("auto.offset.reset", "earliest");
        settings.put("fetch.max.wait.ms", 100);
        Instant deadline = Instant.now().plus(READ_TIMEOUT);
        StringBuilder lines = new StringBuilder();
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, from);
            while (consumer.position(partition) < end) {
                if (Instant.now().isAfter(deadline)) {
                    throw new IllegalStateException("the consumer is stuck at " + consumer.position(partition) + ": " + request);
                }
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(100))) {
                    if (record.offset() < end) {
                        lines.append(record.offset() + " " + record.timestamp() + " ");
                        lines.append(encode(record.key()) + " " + encode(record.value()) + "\n");
                    }
                }
            }
        }
        return lines.toString();
    }

    private static Map<String, Object> connection(String servers) {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", servers);
        String authority = System.getenv("KAFKA_CA");
        if (authority != null) {
            String login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";";
            settings.put("security.protocol", "SASL_SSL");
            settings.put("ssl.truststore.type", "PEM");
            settings.put("ssl.truststore.location", authority);
            settings.put("sasl.mechanism", "SCRAM-SHA-256");
            settings.put("sasl.jaas.config", login.formatted(System.getenv("KAFKA_USER"), System.getenv("KAFKA_PASSWORD")));
        }
        return settings;
    }

    private static String encode(byte[] data) {
        return data == null ? "-" : Base64.getEncoder().encodeToString(data);
    }
}
