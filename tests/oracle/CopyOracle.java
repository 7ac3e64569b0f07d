import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import kafka.zk.KafkaZkClient;
import kafka.zk.ZkMigrationClient;
import kafka.zk.ZkVersion;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.security.PasswordEncoder;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.server.NIOServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;

/**
 * Reads a ZooKeeper as Kafka's controller does in the copy. The arguments are a data directory and tickTime. The first
 * result is the port of the ZooKeeper. Each input line has a znode's path and text, and whether the znode is to stay;
 * its result is the reader's exception, or an empty text.
 */
public class CopyOracle {
    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        var directory = new File(arguments[0]);
        var factory = new NIOServerCnxnFactory();
        factory.configure(new InetSocketAddress("127.0.0.1", 0), 0);
        factory.startup(new ZooKeeperServer(directory, directory, Integer.parseInt(arguments[1])));
        System.out.println("result " + factory.getLocalPort());
        var client = KafkaZkClient.apply("127.0.0.1:" + factory.getLocalPort(), false, 60_000, 60_000, 10, Time.SYSTEM,
            "oracle", new ZKClientConfig(), "oracle", "oracle", false, false);
        client.createTopLevelPaths();
        var reader = ZkMigrationClient.apply(client, PasswordEncoder.NOOP);
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = lines.readLine()) != null; ) {
            JsonNode znode = json.readTree(line);
            String path = znode.get("path").asText();
            boolean existed = client.pathExists(path);
            client.makeSurePersistentPathExists(path);
            byte[] before = client.currentZooKeeper().getData(path, false, null);
            client.currentZooKeeper().setData(path, znode.get("text").asText().getBytes(StandardCharsets.UTF_8), -1);
            String failure = "";
            try {
                reader.readBrokerIds();
                reader.readAllMetadata(batch -> { }, brokerId -> { });
            } catch (Exception error) {
                failure = error.toString();
            }
            if (!znode.get("stays").asBoolean()) {
                client.currentZooKeeper().setData(path, before, -1);
                if (!existed) client.deleteRecursive(path, ZkVersion.MatchAnyVersion());
            }
            System.out.println("result " + json.writeValueAsString(Map.of("failure", failure)).replaceAll("[^ -~]", "?"));
        }
        System.exit(0);
    }
}
