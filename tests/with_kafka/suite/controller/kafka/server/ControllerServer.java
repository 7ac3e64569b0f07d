package kafka.server;

import java.io.IOException;
import java.lang.reflect.Method;
import java.net.InetSocketAddress;
import java.nio.channels.ServerSocketChannel;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.metadata.KafkaConfigSchema;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.image.publisher.ControllerRegistrationsPublisher;
import org.apache.kafka.metadata.publisher.FeaturesPublisher;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.common.ApiMessageAndVersion;
import org.apache.kafka.server.common.MetadataVersion;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import pykraft.suite.Answers;
import pykraft.suite.Bootstrap;
import pykraft.suite.PykraftProcess;
import scala.Option;

/**
 * Stands ahead of Kafka's class of this name on the class path of Kafka's tests, and runs pykraft in its place.
 *
 * It has the methods that tests call on a controller from outside. What they then ask of its parts is answered by
 * {@link Answers}. The bootstrap metadata is in the directory already: the test harnesses format it first.
 */
public class ControllerServer {
    /** Tests change the level of the logger with this name. */
    private static final Logger LOG = LoggerFactory.getLogger(ControllerServer.class);

    /** By data directory. The bootstrap metadata counts at the first start only: later it may be of no use any more. */
    private static final Map<String, String> RELEASES = new ConcurrentHashMap<>();

    private final SharedServer sharedServer;
    private final CompletableFuture<Integer> firstBoundPort = new CompletableFuture<>();
    private final PykraftProcess process;
    private final Answers answers;

    public ControllerServer(SharedServer sharedServer, KafkaConfigSchema schema, BootstrapMetadata bootstrap) {
        this.sharedServer = sharedServer;
        String release = RELEASES.computeIfAbsent(config().metadataLogDir(), directory -> release(bootstrap.metadataVersion()));
        this.process = new PykraftProcess(
            config().nodeId(), config().originals(), config().metadataLogDir(), clusterId(), release);
        this.answers = new Answers(process, config());
        sharedServer.raftManager_$eq(answers.raftManager());
    }

    /**
     * Kafka's tests use levels of metadata.version that their release has only for tests; the next one has them. The
     * newest release has no next one: see {@link Bootstrap}.
     */
    private static String release(MetadataVersion level) {
        boolean isOfItsOwn = level.isProduction() || level.shortVersion().equals(System.getProperty("pykraft.next.release"));
        return (isOfItsOwn ? MetadataVersion.latestProduction() : level).shortVersion();
    }

    public void startup() {
        try {
            String directory = config().metadataLogDir();
            Bootstrap.lower(Path.of(directory), MetadataVersion.latestProduction());
            sharedServer.metaPropsEnsemble().logDirProps().get(directory).directoryId()
                .ifPresent(id -> Bootstrap.setDirectoryId(Path.of(directory), id));
            int port = process.start(reservedPort());
            LOG.info("pykraft listens on port {}", port);
            firstBoundPort.complete(port);
        } catch (RuntimeException error) {
            firstBoundPort.completeExceptionally(error);
            throw error;
        }
    }

    /** The port that the test harnesses keep open for a controller since 4.1, free now; 0 for any port. */
    private int reservedPort() {
        try {
            Object sockets = SharedServer.class.getMethod("socketFactory").invoke(sharedServer);
            Class<?> type = Class.forName("org.apache.kafka.server.ServerSocketFactory");
            Method open = type.getMethod("openServerSocket", String.class, InetSocketAddress.class, int.class, int.class);
            String listener = config().originals().get("controller.listener.names").toString().split(",")[0];
            try (var socket = (ServerSocketChannel) open.invoke(sockets, listener, new InetSocketAddress("localhost", 0), 1, -1)) {
                return socket.socket().getLocalPort();
            }
        } catch (NoSuchMethodException beforeKafka41) {
            return 0;
        } catch (ReflectiveOperationException | IOException error) {
            throw new IllegalStateException(error);
        }
    }

    public void shutdown() {
        process.stop();
        firstBoundPort.completeExceptionally(new IllegalStateException("the controller was shut down"));
    }

    public void awaitShutdown() {
        process.awaitEnd();
    }

    public CompletableFuture<Integer> socketServerFirstBoundPortFuture() {
        return firstBoundPort;
    }

    public SharedServer sharedServer() {
        return sharedServer;
    }

    public KafkaConfig config() {
        return sharedServer.controllerConfig();
    }

    public String clusterId() {
        return sharedServer.clusterId();
    }

    public Metrics metrics() {
        return sharedServer.metrics();
    }

    public Controller controller() {
        return answers.controller();
    }

    public SocketServer socketServer() {
        return answers.socketServer();
    }

    public QuotaFactory.QuotaManagers quotaManagers() {
        return answers.quotaManagers();
    }

    @SuppressWarnings("unchecked")
    public KafkaRaftManager<ApiMessageAndVersion> raftManager() {
        return answers.raftManager();
    }

    public FeaturesPublisher featuresPublisher() {
        return answers.featuresPublisher();
    }

    public ControllerRegistrationsPublisher registrationsPublisher() {
        return answers.registrationsPublisher();
    }

    public Option<Object> migrationSupport() {
        return Option.apply(answers.migrationSupport());
    }

    public Option<Authorizer> authorizer() {
        boolean isConfigured = config().originals().containsKey("authorizer.class.name");
        return isConfigured ? Option.apply(answers.authorizer()) : Option.empty();
    }

    /** The same in a Plugin, which Kafka's controller has since 4.1 and earlier releases have no class for. */
    public Option<Object> authorizerPlugin() {
        return authorizer().map(authorizer -> {
            try {
                return Class.forName("org.apache.kafka.common.internals.Plugin")
                    .getMethod("wrapInstance", Object.class, Metrics.class, String.class)
                    .invoke(null, authorizer, metrics(), "authorizer.class.name");
            } catch (ReflectiveOperationException error) {
                throw new IllegalStateException(error);
            }
        });
    }
}
