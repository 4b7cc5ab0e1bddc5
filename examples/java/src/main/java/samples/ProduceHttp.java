package samples;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/** Writes each line of standard input to a topic over HTTP. The first word of a line is its key. */
public final class ProduceHttp {
    private static final int BATCH_SIZE = 100;
    // A request with an Idempotency-Key must fit in max.message.bytes, 1 MiB by default.
    private static final int BATCH_BYTES = 512 * 1024;

    public static void main(String[] args) throws IOException, InterruptedException {
        if (args.length != 2) {
            System.err.println("usage: ProduceHttp URL TOPIC");
            System.exit(2);
        }
        String url = args[0] + "/v1/topics/" + Api.escape(args[1]) + "/records";
        var batch = new ArrayList<Map<String, String>>();
        int total = 0;
        try (var input = Terminal.input()) {
            for (String line; (line = input.readLine()) != null; ) {
                String key = line.split(" ", 2)[0];
                int size = (key + line).getBytes(StandardCharsets.UTF_8).length;
                if (!batch.isEmpty() && total + size > BATCH_BYTES) {
                    produce(url, batch);
                    batch.clear();
                    total = 0;
                }
                total += size;
                batch.add(Map.of("key", key, "value", line));
                if (batch.size() == BATCH_SIZE) {
                    produce(url, batch);
                    batch.clear();
                    total = 0;
                }
            }
        }
        if (!batch.isEmpty()) {
            produce(url, batch);
        }
    }

    private static void produce(String url, List<Map<String, String>> batch) throws IOException, InterruptedException {
        // Every attempt sends the same key and body, so the server appends each record only once.
        var headers = Map.of("Idempotency-Key", UUID.randomUUID().toString());
        Api.retry(() -> Api.request("POST", url, Map.of("records", batch), headers));
    }
}
