package pykraft.suite;

import static java.util.stream.Collectors.joining;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.net.HttpURLConnection;
import java.net.ServerSocket;
import java.net.URL;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.apache.kafka.common.config.types.Password;

/**
 * A `pykraft controller` with the properties, data directory and cluster id of a test, which behaves like `release`.
 *
 * The system property `pykraft.command` has the program, and `pykraft.logs` the folder for its log.
 */
public final class PykraftProcess {
    private static final int START_SECONDS = 60;
    private static final int STOP_SECONDS = 20;
    private static final String STANDARD_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    private static final ObjectMapper MAPPER = new ObjectMapper();

    /** Where a cluster has several controllers, all have to know the ports of the others before the first one starts. */
    private static final Map<String, Integer> PORTS = new ConcurrentHashMap<>();

    /** Below the ports that the system gives away, to a broker or a connection, before the controller listens. */
    private static final int PORT_FIRST = 10_000;
    private static final int PORT_END = 20_000;
    private static final int PORT_TRIES_MAX = 200;

    /** The controllers that run in nodes.py, by cluster id. */
    private static final Map<String, PykraftProcess> SHARED = new ConcurrentHashMap<>();

    private final int nodeId;
    private final Map<String, Object> properties;
    private final Path directory;
    private final String clusterId;
    private final String release;
    private Process process;
    private LogMetrics metrics;
    private int port;
    private String control;
    private volatile String migrationState = "UNINITIALIZED";

    public PykraftProcess(int nodeId, Map<String, Object> properties, String directory, String clusterId, String release) {
        this.nodeId = nodeId;
        this.properties = properties;
        this.directory = Path.of(directory);
        this.clusterId = clusterId;
        this.release = release;
        NeedsController.hasController = true;
    }

    /** The controller of a cluster whose brokers are pykraft's too. It is waited for: a test may start all nodes at once. */
    static PykraftProcess of(String clusterId) {
        for (long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(START_SECONDS); System.nanoTime() < end; ) {
            PykraftProcess controller = SHARED.get(clusterId);
            if (controller != null) {
                return controller;
            }
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(10));
        }
        throw new IllegalStateException("the cluster has no running controller");
    }

    int nodeId() {
        return nodeId;
    }

    /** The data directory. */
    Path directory() {
        return directory;
    }

    /** The port that the controller listens on; 0 before its first start. */
    int port() {
        return port;
    }

    /** That of the listener with this name, where there are several. */
    int port(String listener) {
        return PORTS.getOrDefault(clusterId + "/" + nodeId + "/" + listener, port);
    }

    /** The state of the migration from ZooKeeper; the names are Kafka's. */
    String migrationState() {
        return migrationState;
    }

    /** Makes the migration from ZooKeeper stop before it takes over, until {@link #letMigrationGo}. */
    void holdMigration() {
        post("/migration/hold", "{\"before\": \"BECOME_CONTROLLER\"}");
    }

    void letMigrationGo() {
        post("/migration/go", "");
    }

    /** Not with an HttpClient, whose threads the tests would find. */
    private void post(String path, String body) {
        try {
            HttpURLConnection connection = (HttpURLConnection) new URL("http://" + control + path).openConnection();
            connection.setRequestProperty("Connection", "close");
            connection.setDoOutput(true);
            connection.getOutputStream().write(body.getBytes(StandardCharsets.UTF_8));
            if (connection.getResponseCode() != HttpURLConnection.HTTP_OK) {
                throw new IllegalStateException(path + ": " + connection.getResponseMessage());
            }
            connection.disconnect();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    boolean isMigrating() {
        return "true".equals(String.valueOf(properties.get("zookeeper.metadata.migration.enable")));
    }

    synchronized boolean isRunning() {
        return SHARED.get(clusterId) == this || process != null && process.isAlive();
    }

    /**
     * Starts the controller, unless it runs, and returns its port once it is ready.
     *
     * Where the test names none it is that of the last start, or `wanted`; if that is 0, the one that the other controllers
     * know, or any.
     */
    public synchronized int start(int wanted) {
        if (isRunning()) {
            return port;
        }
        if (Nodes.areUsed()) {
            port = Nodes.call(
                "start_controller", clusterId + "/controller", nodeId, clusterId, release, directory.toString(), port,
                texts(properties)).asInt();
            SHARED.put(clusterId, this);
            return port;
        }
        try {
            Path logs = Path.of(System.getProperty("pykraft.logs"));
            Path file = Files.createTempFile(logs, "controller-", ".properties");
            write(file, port != 0 ? port : wanted != 0 || !hasOthers() ? wanted : portOf(String.valueOf(nodeId)));
            Path log = Path.of(file.toString().replace(".properties", ".log"));
            process = new ProcessBuilder(
                System.getProperty("pykraft.command"), "controller", file.toString(),
                "--data", directory.toString(), "--cluster-id=" + clusterId, "--release", release,
                "--control", "127.0.0.1:0")
                .redirectError(log.toFile()).start();
            Runtime.getRuntime().addShutdownHook(new Thread(process::destroyForcibly));
            port = awaitReady(process.inputReader(), log);
            metrics = new LogMetrics(new MetadataLog(directory));
            return port;
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** These listeners, with a port for each one that has none: `wanted` for the first. */
    private String listeners(String configured, int wanted) {
        return Stream.of(configured.split(",")).map(listener -> {
            if (!listener.endsWith(":0")) {
                return listener;
            }
            int free = configured.startsWith(listener) ? wanted : portOf(nodeId + "/" + listener.split(":")[0]);
            return listener.replaceFirst("0$", String.valueOf(free));
        }).collect(joining(","));
    }

    /** These voters, with a port for each one that has none, if they are several. */
    private String voters(String configured) {
        return !hasOthers() ? configured : Stream.of(configured.split(","))
            .map(voter -> voter.endsWith(":0") ? voter.split("@")[0] + "@localhost:" + portOf(voter.split("@")[0]) : voter)
            .collect(joining(","));
    }

    private boolean hasOthers() {
        return String.valueOf(properties.get("controller.quorum.voters")).contains(",");
    }

    private int portOf(String owner) {
        return PORTS.computeIfAbsent(clusterId + "/" + owner, unknown -> ThreadLocalRandom.current()
            .ints(PORT_TRIES_MAX, PORT_FIRST, PORT_END).filter(PykraftProcess::isFree).findFirst().orElseThrow());
    }

    private static boolean isFree(int port) {
        try (ServerSocket socket = new ServerSocket(port)) {
            return !PORTS.containsValue(port);
        } catch (IOException inUse) {
            return false;
        }
    }

    private void write(Path file, int wanted) throws IOException {
        Properties text = new Properties();
        properties.forEach((key, value) -> text.setProperty(key, text(value)));
        text.computeIfPresent("listeners", (key, value) -> listeners((String) value, wanted));
        text.computeIfPresent("controller.quorum.voters", (key, value) -> voters((String) value));
        if (text.getProperty("authorizer.class.name", "").endsWith("$TestableStandardAuthorizer")) {
            // It decides as the standard one does, and only lets a test watch.
            text.setProperty("authorizer.class.name", STANDARD_AUTHORIZER);
        }
        if (!STANDARD_AUTHORIZER.equals(text.getProperty("authorizer.class.name"))) {
            // A test's own class cannot run in pykraft. Brokers still ask it; the controller allows everything.
            text.remove("authorizer.class.name");
        }
        // What only a test can have of a release, its next one has for everyone: see ControllerServer.
        text.remove("unstable.api.versions.enable");
        text.remove("unstable.feature.versions.enable");
        if (text.remove("principal.builder.class") != null) {
            // Those of the tests make a super user of whoever comes to the controller's listener: brokers do.
            text.merge("super.users", "User:ANONYMOUS", (own, more) -> own + ";" + more);
        }
        try (Writer writer = Files.newBufferedWriter(file)) {
            text.store(writer, null);
        }
    }

    private int awaitReady(BufferedReader events, Path log) throws IOException {
        for (String line = events.readLine(); line != null; line = events.readLine()) {
            JsonNode event = parse(line);
            if (event.get("event").asText().equals("ready")) {
                Thread reader = new Thread(() -> events.lines().forEach(this::follow), "pykraft-events");
                reader.setDaemon(true);
                reader.start();
                control = event.get("control").asText();
                String address = event.get("listener").asText();
                return Integer.parseInt(address.substring(address.lastIndexOf(':') + 1));
            }
        }
        List<String> lines = Files.readAllLines(log);
        throw new IllegalStateException("pykraft did not start: " + (lines.isEmpty() ? "" : lines.get(lines.size() - 1)));
    }

    private void follow(String line) {
        JsonNode event = parse(line);
        if (event.get("event").asText().equals("migration_state")) {
            migrationState = event.get("state").asText();
        }
    }

    private static JsonNode parse(String event) {
        try {
            return MAPPER.readTree(event);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Ends the controller as SIGTERM does, if it runs. */
    public synchronized void stop() {
        if (SHARED.remove(clusterId, this)) {
            Nodes.call("stop_controller", clusterId + "/controller");
        } else if (isRunning()) {
            metrics.close();
            process.destroy();
            awaitEnd();
        }
    }

    public void awaitEnd() {
        try {
            if (process != null && !process.waitFor(STOP_SECONDS, TimeUnit.SECONDS)) {
                process.destroyForcibly();
                throw new IllegalStateException("pykraft still ran " + STOP_SECONDS + " s after SIGTERM");
            }
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }
    }

    static Map<String, String> texts(Map<String, Object> properties) {
        Map<String, String> texts = new HashMap<>();
        properties.forEach((key, value) -> texts.put(key, text(value)));
        return texts;
    }

    private static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        return value instanceof List<?> list ? String.join(",", list.stream().map(String::valueOf).toList()) : String.valueOf(value);
    }
}
