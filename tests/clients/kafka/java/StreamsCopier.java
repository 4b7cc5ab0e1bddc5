// Copies a topic with Kafka Streams and exactly_once_v2 for go/exactlyonce: StreamsCopier STATE-DIRECTORY ADDRESSES.

import java.util.Map;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

public class StreamsCopier {
    public static void main(String[] args) {
        StreamsBuilder builder = new StreamsBuilder();
        // Each key occurs once. If a restored store holds an aborted update, the output has the value twice over.
        builder.<String, String>stream("input")
                .groupByKey()
                .reduce((stored, value) -> stored + "+" + value, Materialized.as(Stores.inMemoryKeyValueStore("values")))
                .toStream()
                .to("output");
        KafkaStreams streams = new KafkaStreams(builder.build(), new StreamsConfig(Map.of(
                "bootstrap.servers", args[1],
                "application.id", "copiers",
                "processing.guarantee", StreamsConfig.EXACTLY_ONCE_V2,
                "state.dir", args[0],
                "default.key.serde", Serdes.StringSerde.class,
                "default.value.serde", Serdes.StringSerde.class,
                "session.timeout.ms", 6000,
                "heartbeat.interval.ms", 1000)));
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
    }
}
