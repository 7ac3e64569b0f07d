package pykraft.suite;

import static pykraft.suite.Answers.part;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.File;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.function.Function;
import kafka.cluster.Partition;
import kafka.log.LogManager;
import kafka.log.UnifiedLog;
import kafka.network.SocketServer;
import kafka.server.BrokerLifecycleManager;
import kafka.server.KafkaApis;
import kafka.server.KafkaConfig;
import kafka.server.ReplicaManager;
import kafka.server.SharedServer;
import kafka.server.metadata.KRaftMetadataCache;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.JaasUtils;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.common.KRaftVersion;
import org.apache.kafka.server.common.MetadataVersion;
import org.apache.kafka.server.config.ServerLogConfigs;
import org.apache.kafka.storage.internals.log.ProducerStateEntry;
import org.apache.kafka.storage.internals.log.ProducerStateManager;
import scala.Option;

/** A broker of nodes.py, and the parts of Kafka's broker as far as its metadata and offsets can stand in for them. */
public final class PykraftBroker {
    private static final int CATCH_UP_MS = 2_000;
    private static final int POLL_MS = 2;

    private final KafkaConfig config;
    private final String clusterId;
    private final String node;
    private final KRaftMetadataCache cache;
    private final Logins logins;
    private MetadataImage image = MetadataImage.EMPTY;
    private long nextOffset;
    private volatile JsonNode ports;
    private volatile boolean isRunning;

    public PykraftBroker(SharedServer shared) {
        config = shared.brokerConfig();
        clusterId = shared.clusterId();
        node = clusterId + "/broker-" + config.nodeId();
        cache = new KRaftMetadataCache(config.nodeId(), () -> KRaftVersion.KRAFT_VERSION_0);
        logins = new Logins(() -> metadataCache().currentImage(), () -> Nodes.call("expired_sessions", node).asInt());
        shared.loader_$eq(part(MetadataLoader.class, Map.of("lastAppliedOffset", arguments -> metadataOffset())));
    }

    public synchronized void start() {
        if (!isRunning) {
            Map<String, String> settings = PykraftProcess.texts(config.originals());
            settings.compute(JaasUtils.JAVA_LOGIN_CONFIG_PARAM, (key, none) -> System.getProperty(key));
            ports = Nodes.call(
                "start_broker", node, config.nodeId(), clusterId, MetadataVersion.latestProduction().shortVersion(),
                PykraftProcess.of(clusterId).port(), Logins.principals(config), settings);
            isRunning = true;
        }
    }

    public synchronized void stop() {
        if (isRunning) {
            isRunning = false;
            Nodes.call("stop_broker", node);
        }
    }

    public boolean isRunning() {
        return isRunning;
    }

    public int port(ListenerName listener) {
        return ports.get(listener.value()).asInt();
    }

    public Logins logins() {
        return logins;
    }

    private long metadataOffset() {
        return Nodes.call("metadata_offset", node).asLong();
    }

    /** Kafka's own cache with the controller's log, once the broker has all of that log too. */
    public synchronized KRaftMetadataCache metadataCache() {
        if (isRunning) {
            MetadataLog log = new MetadataLog(PykraftProcess.of(clusterId).directory());
            nextOffset = log.replay(nextOffset, image, (delta, after) -> image = after);
            long end = System.currentTimeMillis() + CATCH_UP_MS;
            while (metadataOffset() < nextOffset - 1 && System.currentTimeMillis() < end) {
                try {
                    Thread.sleep(POLL_MS);
                } catch (InterruptedException error) {
                    throw new CompletionException(error);
                }
            }
            cache.setImage(image);
        }
        return cache;
    }

    public SocketServer socketServer() {
        return part(SocketServer.class, Map.of(
            "boundPort", arguments -> port((ListenerName) arguments[0]), "config", arguments -> config));
    }

    /** `start` returns only when the broker is unfenced. */
    public BrokerLifecycleManager lifecycleManager() {
        return part(BrokerLifecycleManager.class, Map.of("initialUnfenceFuture", arguments -> CompletableFuture.completedFuture(null)));
    }

    public KafkaApis apis() {
        return part(KafkaApis.class, Map.of(
            "brokerId", arguments -> config.nodeId(), "clusterId", arguments -> clusterId,
            "metadataCache", arguments -> metadataCache(), "authorizer", arguments -> Option.apply(authorizer())));
    }

    public GroupCoordinator groupCoordinator() {
        Properties configs = new Properties();
        configs.setProperty("cleanup.policy", "compact");
        return part(GroupCoordinator.class, Map.of("groupMetadataTopicConfigs", arguments -> configs));
    }

    public Authorizer authorizer() {
        return part(Authorizer.class, Map.of("acls", arguments -> metadataCache().currentImage().acls().acls().values()
            .stream().map(acl -> acl.toBinding()).filter(((AclBindingFilter) arguments[0])::matches).toList()));
    }

    public LogManager logManager() {
        return part(LogManager.class, Map.of(
            "getLog", this::log, "getLog$default$2", arguments -> false,
            "liveLogDirs", arguments -> scala.collection.immutable.Nil$.MODULE$));
    }

    public ReplicaManager replicaManager() {
        return part(ReplicaManager.class, Map.of(
            "getLog", this::log, "localLog", this::log, "localLogOrException", arguments -> log(arguments).get(),
            "logManager", arguments -> logManager(), "onlinePartition", this::partition));
    }

    private Optional<JsonNode> replica(Object[] arguments) {
        TopicPartition wanted = (TopicPartition) arguments[0];
        return Optional.of(Nodes.call("replica", node, wanted.topic(), wanted.partition())).filter(JsonNode::isObject);
    }

    private Option<UnifiedLog> log(Object[] partition) {
        Function<String, Function<Object[], Object>> offset = name -> arguments -> replica(partition).get().get(name).asLong();
        return Option.apply(replica(partition).map(found -> part(UnifiedLog.class, Map.of(
            "logStartOffset", offset.apply("start"), "logEndOffset", offset.apply("end"),
            "highWatermark", offset.apply("highWatermark"), "producerStateManager", arguments -> producers(partition),
            "dir", arguments -> new File(ServerLogConfigs.LOG_DIR_DEFAULT, partition[0].toString())))).orElse(null));
    }

    private ProducerStateManager producers(Object[] partition) {
        Map<Long, ProducerStateEntry> active = new HashMap<>();
        for (JsonNode each : replica(partition).get().get("producers")) {
            active.put(each.get(0).asLong(), part(ProducerStateEntry.class, Map.of(
                "producerId", arguments -> each.get(0).asLong(), "producerEpoch", arguments -> (short) each.get(1).asInt())));
        }
        return part(ProducerStateManager.class, Map.of("activeProducers", arguments -> active));
    }

    private Option<Partition> partition(Object[] partition) {
        if (!isRunning) return Option.empty();  // Else tests take a stopped leader for a follower.
        return Option.apply(replica(partition).map(found -> part(Partition.class, Map.of(
            "getLeaderEpoch", arguments -> found.get("leaderEpoch").asInt(),
            "leaderReplicaIdOpt", arguments -> Option.apply(found.get("leader").asInt()),
            "leaderLogIfLocal", arguments -> found.get("leader").asInt() == config.nodeId() ? log(partition) : Option.empty()
        ))).orElse(null));
    }
}
