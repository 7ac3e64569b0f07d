package example;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

/** Stands in for your broker. This one can only register: it tries one voter after the other. */
final class Broker implements AutoCloseable {
    private final ExecutorService thread = Executors.newSingleThreadExecutor();

    Broker(String clusterId, Properties properties) {
        String[] voters = properties.getProperty("controller.quorum.voters").split(",");
        byte[] request = registration(Integer.parseInt(properties.getProperty("node.id")), clusterId);
        thread.submit(() -> {
            for (int attempt = 0; !isAccepted(voters[attempt % voters.length], request); attempt++) {
                Thread.sleep(20);
            }
            return null;
        });
    }

    /** Encodes version 2 of BrokerRegistration. */
    private static byte[] registration(int id, String clusterId) {
        var frame = ByteBuffer.allocate(256).putInt(0);
        frame.put(new byte[] {0, 62, 0, 2, 0, 0, 0, 1, 0, 0, 0}); // API key, version, correlation id, client id, tags
        frame.putInt(id).put(compact(clusterId)).put(uuid());
        frame.put((byte) 2).put(compact("PLAINTEXT")).put(compact("localhost")).putShort((short) 9092).put(new byte[3]);
        frame.put((byte) 2).put(compact("metadata.version")).put(new byte[] {0, 1, 0, 127, 0});
        frame.put(new byte[] {0, 0, 2}).put(uuid()).put((byte) 0); // no rack, not in ZooKeeper mode, one log directory
        return Arrays.copyOf(frame.putInt(0, frame.position() - 4).array(), frame.position());
    }

    private static byte[] uuid() {
        byte[] bytes = new byte[16];
        new Random().nextBytes(bytes);
        return bytes;
    }

    private static byte[] compact(String text) {
        return ((char) (text.length() + 1) + text).getBytes(US_ASCII);
    }

    private static boolean isAccepted(String voter, byte[] request) {
        String[] parts = voter.split("[@:]");
        try (var socket = new Socket(parts[1], Integer.parseInt(parts[2]))) {
            socket.setSoTimeout(10_000);
            socket.getOutputStream().write(request);
            // length, correlation id, tags, throttle time, error code, broker epoch, tags
            byte[] response = socket.getInputStream().readNBytes(24);
            return response.length == 24 && ByteBuffer.wrap(response).getShort(13) == 0;
        } catch (IOException error) {
            return false;
        }
    }

    @Override
    public void close() {
        thread.shutdownNow();
    }
}
