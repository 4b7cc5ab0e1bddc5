// Creates topics with one record each, and groups that have read them, for benches/migration.py:
// SeedTopics ADDRESSES PREFIX TOPICS PARTITIONS GROUPS.

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

public class SeedTopics {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "retry.backoff.ms", 5);
        try (var admin = Admin.create(settings);
                var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            List<String> topics = IntStream.range(0, Integer.parseInt(args[2])).mapToObj(n -> args[1] + "-" + n).toList();
            int partitions = Integer.parseInt(args[3]);
            admin.createTopics(topics.stream().map(topic -> new NewTopic(topic, partitions, (short) 1)).toList()).all().get();
            List<Future<?>> pending = new ArrayList<>();
            for (String topic : topics) {
                pending.add(producer.send(new ProducerRecord<>(topic, 0, "key", "value")));
            }
            drain(pending);
            for (int group = 0; group < Integer.parseInt(args[4]); group++) {
                var offsets = Map.of(new TopicPartition(topics.get(group % topics.size()), 0), new OffsetAndMetadata(1));
                pending.add(admin.alterConsumerGroupOffsets(args[1] + "-" + group, offsets).all());
                if (group % 100 == 0) {
                    drain(pending);
                }
            }
            drain(pending);
        }
    }

    static void drain(List<Future<?>> pending) throws Exception {
        for (Future<?> future : pending) {
            future.get();
        }
        pending.clear();
    }
}
