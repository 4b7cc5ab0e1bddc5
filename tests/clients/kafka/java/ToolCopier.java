// Runs Kafka's TransactionalMessageCopier with random aborts for go/exactlyonce: ToolCopier ADDRESSES.

import org.apache.kafka.common.utils.Exit;
import org.apache.kafka.tools.TransactionalMessageCopier;

public class ToolCopier {
    public static void main(String[] args) {
        // The tool exits when it has caught up. Running it again in this JVM saves the start-up time.
        Exit.setExitProcedure((status, message) -> {
            if (status != 0) {
                Runtime.getRuntime().halt(status);
            }
        });
        while (true) {
            TransactionalMessageCopier.main(new String[] {
                "--broker-list", args[0], "--input-topic", "input", "--input-partition", "-1", "--output-topic", "output",
                "--consumer-group", "copiers", "--group-mode", "--use-group-metadata",
                "--transactional-id", "copier", "--transaction-size", "20", "--enable-random-aborts",
            });
        }
    }
}
