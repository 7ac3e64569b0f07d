package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.StringReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.TimeUnit;

/** A process with controllers or a cluster to migrate. Copy this file; it needs {@code pykraft} on the PATH. */
final class Pykraft implements AutoCloseable {
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    private final Process process;
    private final JsonObject ready;

    /** Runs {@code pykraft controller} with its data in a directory, and with further options. */
    Pykraft(Path data, String... options) throws IOException {
        this(List.of("controller", "--listen", "127.0.0.1:0", "--data", data.toString()), options);
    }

    /** Runs a simulated ZooKeeper-mode cluster with further options, or a real one if $REAL_KAFKA is set. */
    static Pykraft migration(String... options) throws IOException {
        var cluster = System.getenv("REAL_KAFKA") == null ? "cluster --port 0" : "lab up";
        return new Pykraft(List.of((cluster + " --mode zookeeper --json").split(" ")), options);
    }

    private Pykraft(List<String> arguments, String... options) throws IOException {
        var command = new ArrayList<>(List.of("pykraft"));
        command.addAll(arguments);
        command.addAll(List.of("--control", "127.0.0.1:0"));
        command.addAll(List.of(options));
        process = new ProcessBuilder(command).start();
        Runtime.getRuntime().addShutdownHook(new Thread(process::destroy));
        forward(process.errorReader());
        // The first line of stdout is the event `ready`.
        String line = process.inputReader().readLine();
        assertNotNull(line, "pykraft did not start: see its log");
        ready = JsonParser.parseString(line).getAsJsonObject();
        forward(process.inputReader());
    }

    String clusterId() {
        return ready.get("cluster_id").getAsString();
    }

    String bootstrapServers() {
        return ready.get("bootstrap_servers").getAsString();
    }

    String zookeeper() {
        return ready.get("zookeeper").getAsString();
    }

    /** With wait_s in the query, this waits. */
    JsonElement get(String path) throws IOException, InterruptedException {
        return send("GET", path, Map.of());
    }

    JsonElement post(String path, Map<String, ?> body) throws IOException, InterruptedException {
        return send("POST", path, body);
    }

    /** Fails the test unless the status is 200. */
    JsonElement send(String method, String path, Map<String, ?> body) throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create("http://" + ready.get("control").getAsString() + path))
            .method(method, BodyPublishers.ofString(new Gson().toJson(body)))
            .build();
        var response = HTTP.send(request, BodyHandlers.ofString());
        assertEquals(200, response.statusCode(), () -> method + " " + path + ": " + response.body());
        return JsonParser.parseString(response.body());
    }

    /** Returns the configuration of a broker for this cluster. */
    Properties brokerProperties(int id) throws IOException, InterruptedException {
        var result = post("/broker_properties", Map.of("node_id", id)).getAsJsonObject();
        var properties = new Properties();
        properties.load(new StringReader(result.get("text").getAsString()));
        return properties;
    }

    /** Stops the process, and fails the test if one of its rules has never fired. */
    @Override
    public void close() throws IOException, InterruptedException {
        try {
            get("/check");
        } finally {
            process.toHandle().destroy(); // SIGTERM
            assertTrue(process.waitFor(60, TimeUnit.SECONDS), "pykraft did not stop");
        }
        assertEquals(0, process.exitValue(), "pykraft's exit code");
    }

    /** Copies the log or the events to the test's output. */
    private static void forward(BufferedReader lines) {
        var thread = new Thread(() -> lines.lines().forEach(System.err::println));
        thread.setDaemon(true);
        thread.start();
    }
}
