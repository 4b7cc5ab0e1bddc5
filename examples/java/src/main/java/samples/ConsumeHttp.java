package samples;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import tools.jackson.databind.JsonNode;

/** Prints the values of a topic as a member of a consumer group, over HTTP. */
public final class ConsumeHttp {
    public static void main(String[] args) throws IOException, InterruptedException {
        if (args.length != 3 && args.length != 4) {
            System.err.println("usage: ConsumeHttp URL TOPIC GROUP [COUNT]");
            System.exit(2);
        }
        String topic = args[1];
        long remaining = args.length == 4 ? Long.parseLong(args[3]) : Long.MAX_VALUE;
        String id = UUID.randomUUID().toString();
        String members = args[0] + "/v1/groups/" + Api.escape(args[2]) + "/members";
        String member = members + "/" + id;

        var stop = Terminal.stopOnSignal();
        join(members, id, topic);
        try {
            // Each poll confirms the last delivery that arrived, so the server repeats one that was lost.
            long delivery = 0;
            while (remaining > 0 && !stop.get()) {
                try {
                    String query = "?wait_ms=1000&max_records=" + Math.min(remaining, 100) + "&delivery=" + delivery;
                    JsonNode page = call("GET", member + "/records" + query, null);
                    delivery = page.get("delivery").asLong();
                    for (JsonNode record : page.get("records")) {
                        Terminal.print(record.path("value").stringValue(null));
                        remaining--;
                    }
                    if (!page.get("records").isEmpty()) { // Leaving the group would not commit them.
                        call("POST", member + "/offsets?delivery=" + delivery, Map.of());
                    }
                } catch (Api.Failure failure) {
                    if (failure.code == Api.RECORDS_MISSED) { // The next poll continues after them.
                        System.err.println("warning: " + failure.getMessage());
                        continue;
                    }
                    if (failure.code != Api.UNKNOWN_MEMBER) {
                        throw failure;
                    }
                    join(members, id, topic); // The session expired. Continue at the committed offsets.
                    delivery = 0;
                }
            }
        } finally {
            try {
                Api.request("DELETE", member, null, Map.of());
            } catch (Api.Failure failure) { // The group removes the member when its session expires.
                System.err.println("could not leave the group: " + failure.getMessage());
            }
        }
    }

    private static void join(String members, String id, String topic) throws IOException, InterruptedException {
        try {
            call("POST", members, Map.of("member_id", id, "topics", List.of(topic)));
        } catch (Api.Failure failure) {
            if (failure.code != Api.MEMBER_EXISTS) { // If it exists, an earlier attempt succeeded and its response was lost.
                throw failure;
            }
        }
    }

    private static JsonNode call(String method, String url, Object body) throws IOException, InterruptedException {
        return Api.retry(() -> Api.request(method, url, body, Map.of()));
    }
}
