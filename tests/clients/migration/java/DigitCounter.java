// Counts the values of a topic by their last digit, exactly once, until it is terminated: DigitCounter ADDRESSES STATE-DIRECTORY.

import java.util.Map;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;

public class DigitCounter {
    public static void main(String[] args) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("counter-input")
                .groupBy((key, value) -> value.substring(value.length() - 1), Grouped.as("digits"))
                .count(Materialized.as("counts"))
                .toStream()
                .mapValues((digit, count) -> digit + ":" + count)
                .to("counter-output");
        KafkaStreams streams = new KafkaStreams(builder.build(), new StreamsConfig(Map.of(
                "bootstrap.servers", args[0],
                "application.id", "counter",
                "processing.guarantee", StreamsConfig.EXACTLY_ONCE_V2,
                "state.dir", args[1],
                "default.key.serde", Serdes.StringSerde.class,
                "default.value.serde", Serdes.StringSerde.class,
                // Without a cache, each input record has one output record.
                "statestore.cache.max.bytes", 0,
                "repartition.purge.interval.ms", 200,
                "session.timeout.ms", 6000,
                "heartbeat.interval.ms", 1000)));
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
