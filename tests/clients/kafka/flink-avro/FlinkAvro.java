// Writes and reads a topic with Flink's avro-confluent format, which uses Confluent's registry client:
// FlinkAvro HTTP_URL KAFKA_ADDRESS. The registry must have its default compatibility level, BACKWARD.

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.util.ExceptionUtils;

public class FlinkAvro {
    static final long DEADLINE_SECONDS = 300;
    static final String COLUMNS = "id BIGINT NOT NULL, price DECIMAL(9, 2), placed TIMESTAMP(3), "
            + "labels MAP<STRING, INT>, customer ROW<name STRING, since DATE>";
    static final String VALUES = "-12.50, TIMESTAMP '2030-01-02 03:04:05.678', MAP['cups', 2], ROW('Ada', DATE '2029-12-31')";
    static final String PRINTED = "-12.50, 2030-01-02T03:04:05.678, {cups=2}, +I[Ada, 2029-12-31]";
    static final String DECODED = """
            "price":"-12.50","placed":"2030-01-02T03:04:05.678Z","labels":{"cups":2},"customer":{"name":"Ada","since":"2029-12-31"}""";

    final String url;
    final String kafka;
    final String topic = "flink-avro-" + UUID.randomUUID();
    final HttpClient client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    final TableEnvironment flink = TableEnvironment.create(Configuration.fromMap(Map.of(
            "parallelism.default", "1",
            "restart-strategy.type", "none",
            "rest.bind-address", "127.0.0.1",
            "jobmanager.bind-host", "127.0.0.1",
            "taskmanager.bind-host", "127.0.0.1")));

    FlinkAvro(String url, String kafka) {
        this.url = url;
        this.kafka = kafka;
    }

    public static void main(String[] args) {
        // Flink's threads can keep the process alive, so it exits explicitly.
        try {
            new FlinkAvro(args[0], args[1]).run();
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    void run() throws Exception {
        String subject = "/subjects/" + topic + "-value/versions";
        String records = "/v1/topics/" + topic + "/records";
        http("PUT", "/v1/topics/" + topic, "{\"partitions\": 1}");
        write("original", COLUMNS, "1, " + VALUES);
        write("evolved", COLUMNS + ", note STRING", "2, " + VALUES + ", 'gift'");
        refusesAFieldWithoutDefault();
        String versions = http("GET", subject, "");
        check(versions.replaceAll("\\s", "").equals("[1,2]"), versions);
        System.out.println("flink-avro: evolution and refusal");

        String page = http("GET", records + "?decode=schema", "");
        check(page.contains("{\"id\":1," + DECODED + "}"), page);
        check(page.contains("{\"id\":2," + DECODED + ",\"note\":\"gift\"}"), page);
        String id = http("GET", subject + "/2", "").replaceAll("(?s).*\"id\":\\s*(\\d+).*", "$1");
        http("POST", records, """
                {"records": [{"value_schema": {"id": %s, "decoded": {"id": 3, %s, "note": "http"}}}]}""".formatted(id, DECODED));
        expectRows("original", "+I[1, %s]", "+I[2, %s]", "+I[3, %s]");
        expectRows("evolved", "+I[1, %s, null]", "+I[2, %s, gift]", "+I[3, %s, http]");
        System.out.println("flink-avro: both schemas read all records");
    }

    void refusesAFieldWithoutDefault() throws Exception {
        try {
            write("refused", COLUMNS + ", grams INT NOT NULL", "4, " + VALUES + ", 50");
            throw new AssertionError("the registry accepted a new field without a default");
        } catch (ExecutionException error) {
            var refusal = ExceptionUtils.findThrowableWithMessage(error, "error code: 409").orElseThrow(() -> error);
            check(refusal.getMessage().contains("grams"), refusal);
        }
    }

    /** Defines a table on the topic and inserts a row, which registers the table's schema. */
    void write(String table, String columns, String row) throws Exception {
        flink.executeSql("""
                CREATE TABLE %s (%s) WITH (
                  'connector' = 'kafka', 'topic' = '%s', 'properties.bootstrap.servers' = '%s',
                  'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset',
                  'format' = 'avro-confluent', 'avro-confluent.url' = '%s')""".formatted(table, columns, topic, kafka, url));
        flink.executeSql("INSERT INTO %s SELECT %s".formatted(table, row)).await(DEADLINE_SECONDS, TimeUnit.SECONDS);
    }

    void expectRows(String table, String... templates) {
        List<String> rows = new ArrayList<>();
        flink.executeSql("SELECT * FROM " + table).collect().forEachRemaining(row -> rows.add(row.toString()));
        check(rows.equals(List.of(templates).stream().map(template -> template.formatted(PRINTED)).toList()), rows);
    }

    String http(String method, String path, String body) throws Exception {
        HttpRequest request = HttpRequest.newBuilder(URI.create(url + path))
                .header("content-type", "application/json")
                .method(method, HttpRequest.BodyPublishers.ofString(body))
                .build();
        var response = client.sendAsync(request, HttpResponse.BodyHandlers.ofString()).get(DEADLINE_SECONDS, TimeUnit.SECONDS);
        check(response.statusCode() / 100 == 2, response + " " + response.body());
        return response.body();
    }

    static void check(boolean condition, Object found) {
        if (!condition) {
            throw new AssertionError(found);
        }
    }
}
