// Copies a topic with Flink's exactly-once sink for go/exactlyonce: FlinkCopier CHECKPOINT-DIRECTORY ADDRESSES.
// After a restart it resumes from the latest checkpoint, and commits the transactions that the checkpoint holds.
// -Dprefix=TEXT precedes the names of its topics. With -Dsavepoints=URI it takes no periodic checkpoints, and stops with a
// savepoint when its standard input ends. -DnewSink=true gives the sink another uid, which discards its state.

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
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public class FlinkCopier {
    public static void main(String[] args) throws Exception {
        String prefix = System.getProperty("prefix", "");
        String savepoints = System.getProperty("savepoints");
        boolean newSink = Boolean.getBoolean("newSink");
        Path checkpoints = Files.createDirectories(Path.of(args[0], "checkpoints"));
        Path temporary = Files.createDirectories(Path.of(args[0], "tmp"));
        Configuration configuration = Configuration.fromMap(Map.of(
                "execution.checkpointing.interval", savepoints == null ? "500 ms" : "365 d",
                "execution.checkpointing.dir", checkpoints.toUri().toString(),
                "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
                "execution.state-recovery.ignore-unclaimed-state", String.valueOf(newSink),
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
                .setTopics(prefix + "input")
                .setGroupId("copiers")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
                .setBootstrapServers(args[1])
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(prefix + "copier")
                .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                        .setTopic(prefix + "output")
                        .setKeySerializationSchema(new SimpleStringSchema())
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build())
                .build();
        var environment = StreamExecutionEnvironment.createLocalEnvironment(2, configuration);
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "input").uid("input")
                .sinkTo(sink).uid(newSink ? "new-output" : "output");
        if (savepoints == null) {
            environment.execute("copier");
        } else {
            var job = environment.executeAsync("copier");
            System.in.readAllBytes();
            job.stopWithSavepoint(false, savepoints, SavepointFormatType.CANONICAL).get();
        }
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
