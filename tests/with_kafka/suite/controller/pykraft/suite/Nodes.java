package pykraft.suite;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.file.Path;

/** Calls the functions of nodes.py, the system property `pykraft.nodes`, which runs if the brokers are pykraft's too. */
public final class Nodes {
    private static final ObjectMapper MAPPER = new ObjectMapper();
    private static Process process;
    private static int port;

    private Nodes() { }

    static boolean areUsed() {
        return System.getProperty("pykraft.nodes") != null;
    }

    private static synchronized int port() throws IOException {
        if (process == null) {
            process = new ProcessBuilder(System.getProperty("pykraft.python"), "-P", System.getProperty("pykraft.nodes"))
                .redirectError(Path.of(System.getProperty("pykraft.logs"), "nodes.log").toFile()).start();
            port = Integer.parseInt(process.inputReader().readLine());
        }
        return port;
    }

    /** Takes the name of a function, a node and further arguments. */
    public static JsonNode call(Object... words) {
        try (Socket socket = new Socket(InetAddress.getLoopbackAddress(), port())) {
            socket.getOutputStream().write(MAPPER.writeValueAsBytes(words));
            socket.getOutputStream().write('\n');
            JsonNode response = MAPPER.readTree(socket.getInputStream().readAllBytes());
            if (response.has("error")) {
                throw new IllegalStateException(words[0] + ": " + response.get("error").asText());
            }
            return response.get("result");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
