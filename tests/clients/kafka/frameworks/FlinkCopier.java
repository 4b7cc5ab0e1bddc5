// Copies a topic with Flink's exactly-once sink for go/exactlyonce: FlinkCopier CHECKPOINT-DIRECTORY ADDRESSES.
// After a restart it resumes from the latest checkpoint, and commits the transactions that the checkpoint holds.

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Map;
import java.util.Optional;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public class FlinkCopier {
    public static void main(String[] args) throws Exception {
        Path checkpoints = Files.createDirectories(Path.of(args[0], "checkpoints"));
        Path temporary = Files.createDirectories(Path.of(args[0], "tmp"));
        Configuration configuration = Configuration.fromMap(Map.of(
                "execution.checkpointing.interval", "500 ms",
                "execution.checkpointing.dir", checkpoints.toUri().toString(),
                "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
                "io.tmp.dirs", temporary.toString(),
                "rest.bind-address", "127.0.0.1",
                "jobmanager.bind-host", "127.0.0.1",
                "taskmanager.bind-host", "127.0.0.1"));
        latest(checkpoints).ifPresent(checkpoint -> {
            System.err.println("restoring " + checkpoint);
            configuration.setString("execution.state-recovery.path", checkpoint.toUri().toString());
        });
        KafkaSource<String> source = KafkaSource.<String>builder()
                .setBootstrapServers(args[1])
                .setTopics("input")
                .setGroupId("copiers")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
                .setBootstrapServers(args[1])
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("copier")
                .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                        .setTopic("output")
                        .setKeySerializationSchema(new SimpleStringSchema())
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build())
                .build();
        var environment = StreamExecutionEnvironment.createLocalEnvironment(2, configuration);
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "input").uid("input").sinkTo(sink).uid("output");
        environment.execute("copier");
    }

    /** Finds the complete checkpoint with the highest number. Their paths are JOB/chk-NUMBER/_metadata. */
    static Optional<Path> latest(Path checkpoints) throws IOException {
        try (var files = Files.walk(checkpoints)) {
            return files.filter(file -> file.endsWith("_metadata"))
                    .map(Path::getParent)
                    .max(Comparator.comparingLong(
                            checkpoint -> Long.parseLong(checkpoint.getFileName().toString().substring("chk-".length()))));
        }
    }
}
