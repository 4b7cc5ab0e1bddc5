package samples;

import java.io.IOException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/** JSON requests to Ottla's HTTP API, with retries. */
final class Api {
    static final int UNKNOWN_MEMBER = 40403;
    static final int MEMBER_EXISTS = 40902;
    static final int RECORDS_MISSED = 41601;

    private static final int ATTEMPTS = 8;
    private static final Duration TIMEOUT = Duration.ofSeconds(35); // Longer than the server's own timeout of 30 seconds.
    private static final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private static final ObjectMapper JSON = new ObjectMapper();

    /** A failed request. The code is 0 if Ottla did not supply one. */
    static final class Failure extends IOException {
        private static final long serialVersionUID = 1;

        final boolean retriable;
        final int code;

        Failure(String message, boolean retriable, int code) {
            super(message);
            this.retriable = retriable;
            this.code = code;
        }
    }

    interface Action<T> {
        T run() throws IOException, InterruptedException;
    }

    private Api() {}

    /** Sends one request and returns the JSON response. The body may be null. */
    static JsonNode request(String method, String url, Object body, Map<String, String> headers)
            throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create(url))
                .timeout(TIMEOUT)
                .headers("Accept", "application/json", "Content-Type", "application/json")
                .method(method, body == null ? BodyPublishers.noBody() : BodyPublishers.ofByteArray(JSON.writeValueAsBytes(body)));
        headers.forEach(request::header);
        HttpResponse<String> response;
        try {
            response = CLIENT.send(request.build(), BodyHandlers.ofString());
        } catch (IOException error) {
            throw new Failure(url + ": " + error, true, 0);
        }
        int status = response.statusCode();
        if (status < 300) {
            return JSON.readTree(response.body());
        }
        JsonNode error;
        try {
            error = JSON.readTree(response.body());
        } catch (JacksonException notJson) { // For example, a load balancer's error page.
            error = JSON.missingNode();
        }
        throw new Failure(
                error.path("message").asString("HTTP " + status),
                error.path("retriable").asBoolean(status >= 500),
                error.path("error_code").asInt(0));
    }

    /** Repeats the action with exponential backoff while it fails with a retriable error. */
    static <T> T retry(Action<T> action) throws IOException, InterruptedException {
        for (int attempt = 1; ; attempt++) {
            try {
                return action.run();
            } catch (Failure failure) {
                if (!failure.retriable || attempt == ATTEMPTS) {
                    throw failure;
                }
                System.err.println("retrying: " + failure.getMessage());
                Thread.sleep(50L << attempt);
            }
        }
    }

    /** Escapes a name for use as one segment of a path. */
    static String escape(String name) {
        return URLEncoder.encode(name, StandardCharsets.UTF_8).replace("+", "%20");
    }
}
