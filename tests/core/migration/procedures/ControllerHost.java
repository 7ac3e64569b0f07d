import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import kafka.controller.ControllerBrokerStateInfo;
import kafka.migration.MigrationPropagator;
import kafka.server.ControllerMigrationSupport;
import kafka.server.ControllerServer;
import kafka.server.KafkaConfig;
import kafka.server.KafkaRaftServer;
import kafka.tools.StorageTool;
import org.apache.kafka.common.utils.Exit;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.metadata.migration.KRaftMigrationDriver;

/**
 * Runs Kafka's unchanged controllers in one JVM, in which a start takes a fraction of a second.
 * Each JSON line on stdin is a command for the node of a properties file, and gets one JSON line on stdout.
 */
public class ControllerHost {
    static final Map<String, Node> NODES = new ConcurrentHashMap<>();
    /** The node that has started the current thread. */
    static final InheritableThreadLocal<Node> OWNER = new InheritableThreadLocal<>();

    public static void main(String[] arguments) throws Exception {
        Exit.Procedure exit = (code, message) -> {
            OWNER.get().exited.complete("exited");
            OWNER.get().killed.join(); // A thread that has ended its process does nothing more.
            throw new IllegalStateException("the controller exits");
        };
        Exit.setExitProcedure(exit);
        Exit.setHaltProcedure(exit);
        var json = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in));
        try {
            for (String line; (line = input.readLine()) != null; ) {
                System.out.println(json.writeValueAsString(Map.of("result", run(json.readTree(line)))));
            }
        } catch (Throwable error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    static String run(JsonNode command) throws Exception {
        String file = command.get("file").asText();
        switch (command.get("action").asText()) {
            case "start":
                String clusterId = command.get("cluster_id").asText();
                StorageTool.execute(new String[] {"format", "-g", "-c", file, "-t", clusterId}, System.err);
                NODES.put(file, new Node(file));
                return "";
            case "kill":
                NODES.remove(file).kill();
                return "";
            default:
                return NODES.get(file).poll(command.get("offset").asLong());
        }
    }

    @SuppressWarnings("unchecked")
    static <T> T field(Object object, String name) throws ReflectiveOperationException {
        var field = object.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return (T) field.get(object);
    }

    static class Node {
        final KafkaRaftServer server;
        final ControllerServer controller;
        final Thread startup = new Thread(this::start);
        final CompletableFuture<String> exited = new CompletableFuture<>();
        final CompletableFuture<Void> killed = new CompletableFuture<>();

        Node(String file) throws Exception {
            server = new KafkaRaftServer(KafkaConfig.fromProps(Utils.loadProps(file), false), Time.SYSTEM);
            controller = ControllerHost.<scala.Option<ControllerServer>>field(server, "controller").get();
            startup.start();
        }

        void start() {
            OWNER.set(this);
            try {
                server.startup();
            } catch (Throwable error) {
                exited.complete("exited");
            }
        }

        /** Raft ends first and at once, so that a leader does not hand over. */
        void kill() throws Exception {
            var raft = controller.sharedServer().raftManager();
            if (raft != null) {
                raft.client().shutdown(0).exceptionally(timeout -> null).get();
            }
            if (controller.controller() != null) {
                controller.controller().beginShutdown();
            }
            killed.complete(null);
            startup.join(2_000);
            startup.interrupt();
            startup.join();
            server.shutdown();
        }

        /** Makes the migration driver poll without its backoff. Returns its state once it has handled the offset. */
        String poll(long offset) throws Exception {
            if (exited.isDone()) {
                return "exited";
            }
            if (startup.isAlive()) {
                return "busy";
            }
            if (controller.migrationSupport().isEmpty()) {
                return "no driver";
            }
            ControllerMigrationSupport support = controller.migrationSupport().get();
            KRaftMigrationDriver driver = support.migrationDriver();
            boolean isBehind = ControllerHost.<MetadataImage>field(driver, "image").offset() < offset;
            var wakeup = KRaftMigrationDriver.class.getDeclaredMethod("wakeup");
            wakeup.setAccessible(true);
            wakeup.invoke(driver);
            CompletableFuture.anyOf(exited, driver.migrationState()).get(); // The poll has queued its work.
            String state = CompletableFuture.anyOf(exited, driver.migrationState()).get().toString();
            return (isBehind && !state.equals("UNINITIALIZED")) || isSending(support) ? "busy" : state;
        }

        static boolean isSending(ControllerMigrationSupport support) throws Exception {
            var manager = ((MigrationPropagator) support.brokersRpcClient()).channelManager();
            scala.collection.Map<Object, ControllerBrokerStateInfo> channels = field(manager, "brokerStateInfo");
            synchronized (ControllerHost.<Object>field(manager, "brokerLock")) {
                return channels.values().exists(channel ->
                    !channel.messageQueue().isEmpty() || channel.requestSendThread().getState() != Thread.State.WAITING);
            }
        }
    }
}
