import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.yammer.metrics.core.MetricsRegistry;

import kafka.cluster.Partition;
import kafka.log.LogManager;
import kafka.log.UnifiedLog;
import kafka.server.BrokerFeatures;
import kafka.server.BrokerTopicStats;
import kafka.server.InitialFetchState;
import kafka.server.KafkaConfig;
import kafka.server.QuotaFactory;
import kafka.server.ReplicaAlterLogDirsManager;
import kafka.server.ReplicaFetcherManager;
import kafka.server.ReplicaManager;
import kafka.server.ReplicationQuotaManager;
import kafka.server.metadata.ZkMetadataCache;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.StopReplicaResponseData;
import org.apache.kafka.common.message.UpdateMetadataResponseData;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.MessageUtil;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.LeaderAndIsrRequest;
import org.apache.kafka.common.requests.StopReplicaRequest;
import org.apache.kafka.common.requests.UpdateMetadataRequest;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.common.DirectoryEventHandler;
import org.apache.kafka.server.common.MetadataVersion;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;
import org.apache.kafka.server.util.Scheduler;
import org.apache.kafka.storage.internals.log.LogDirFailureChannel;
import scala.Option;
import scala.jdk.javaapi.CollectionConverters;
import scala.runtime.BoxedUnit;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;

/**
 * ZooKeeper-mode brokers of Kafka 3.9 without a network: ReplicaManager, LogManager and ZkMetadataCache on real
 * directories. Each line of the input is a command for one broker, and each line of the output its result. Nothing runs
 * in the background, so a sequence of commands always has the same results.
 */
public class ZkBrokers {
    private static final ObjectMapper MAPPER = new ObjectMapper();
    private static final Metrics METRICS = new Metrics();
    private static QuotaFactory.QuotaManagers quotas;

    public static void main(String[] args) throws Exception {
        Map<Integer, Broker> brokers = new HashMap<>();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            JsonNode command = MAPPER.readTree(line);
            int id = command.get("broker").asInt();
            ObjectNode result = MAPPER.createObjectNode();
            switch (command.get("do").asText()) {
                case "start" -> brokers.put(id, new Broker(id, command.get("log_dirs").asText()));
                case "request" -> brokers.get(id).handle(command, result);
                case "flush" -> brokers.get(id).scheduler.flush();
                case "move" -> brokers.get(id).moveToDisk(command);
                case "describe" -> brokers.get(id).describe(result);
                case "kill" -> brokers.remove(id).kill(command);
                default -> throw new IllegalArgumentException(line);
            }
            if (brokers.containsKey(id)) {
                brokers.get(id).listLogs(result.putArray("logs"));
            }
            System.out.println(result);
            System.out.flush();
        }
        Runtime.getRuntime().halt(0);
    }

    /** Ends a request at the point where the broker's process is killed. */
    static final class Killed extends Error {}

    /** Writes partition.metadata only when told to, and runs no other task. Kafka writes that file in the background. */
    static final class ManualScheduler implements Scheduler {
        private static final ScheduledFuture<?> NEVER =
            new ScheduledThreadPoolExecutor(1).schedule(() -> { }, 365, TimeUnit.DAYS);
        private final List<Runnable> writes = new ArrayList<>();

        @Override public ScheduledFuture<?> schedule(String name, Runnable task, long delayMs, long periodMs) {
            if (name.equals("flush-metadata-file")) {
                writes.add(task);
            }
            return NEVER;
        }
        void flush() {
            writes.forEach(Runnable::run);
            writes.clear();
        }
        @Override public void startup() { }
        @Override public void shutdown() { }
        @Override public void resizeThreadPool(int size) { }
    }

    static final class Broker {
        final ManualScheduler scheduler = new ManualScheduler();
        final ZkMetadataCache cache;
        final LogManager logs;
        final ReplicaManager replicas;
        /** The number of logs that the broker still creates before it is killed; negative for any number. */
        int logsBeforeKill = -1;

        Broker(int id, String logDirs) {
            Properties settings = new Properties();
            settings.putAll(Map.of(
                "broker.id", String.valueOf(id),
                "log.dirs", logDirs,
                "zookeeper.connect", "unused:2181",
                "zookeeper.metadata.migration.enable", "true",
                "controller.quorum.voters", "3000@unused:9093",
                "controller.listener.names", "CONTROLLER",
                "listeners", "PLAINTEXT://broker" + id + ":9092",
                "listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
                "log.cleaner.enable", "false",
                "log.index.size.max.bytes", "96"));
            KafkaConfig config = KafkaConfig.fromProps(settings, false);
            if (quotas == null) {
                quotas = QuotaFactory.instantiate(config, METRICS, Time.SYSTEM, "");
            }
            BrokerTopicStats stats = new BrokerTopicStats(false);
            LogDirFailureChannel failures = new LogDirFailureChannel(config.logDirs().size());
            cache = new ZkMetadataCache(id, MetadataVersion.IBP_3_9_IV0, BrokerFeatures.createEmpty(), true);
            logs = LogManager.apply(
                config, CollectionConverters.asScala(List.<String>of()), this::readConfig, scheduler, Time.SYSTEM,
                stats, failures, true);
            logs.startup(CollectionConverters.asScala(Set.<String>of()), log -> false);
            replicas = new WithoutFetchers(config, this, stats, failures);
        }

        /** LogManager reads a topic's config after it has created the directory of a log, and before any file. */
        private Properties readConfig(ConfigResource resource) {
            if (logsBeforeKill-- == 0) {
                throw new Killed();
            }
            return new Properties();
        }

        /** Calls what KafkaApis calls, and responds to an exception as KafkaApis does. */
        void handle(JsonNode command, ObjectNode result) throws IOException {
            short version = (short) command.get("version").asInt();
            ByteBuffer body = ByteBuffer.wrap(command.get("body").binaryValue());
            ApiKeys api = ApiKeys.forId(command.get("api").asInt());
            AbstractRequest request = AbstractRequest.parseRequest(api, version, body).request;
            logsBeforeKill = command.get("logs_before_kill").asInt();
            ApiMessage response;
            try {
                response = switch (api) {
                    case LEADER_AND_ISR -> replicas
                        .becomeLeaderOrFollower(0, (LeaderAndIsrRequest) request, (leaders, others) -> BoxedUnit.UNIT)
                        .data();
                    case STOP_REPLICA -> stopReplicas((StopReplicaRequest) request);
                    default -> updateMetadata((UpdateMetadataRequest) request);
                };
            } catch (Killed killed) {
                return;
            } catch (RuntimeException error) {
                result.put("exception", error.toString());
                response = request.getErrorResponse(0, error).data();
            } finally {
                logsBeforeKill = -1;
            }
            result.put("response", Utils.toArray(MessageUtil.toByteBuffer(response, version)));
        }

        private ApiMessage stopReplicas(StopReplicaRequest request) {
            var outcome = replicas.stopReplicas(
                0, request.controllerId(), request.controllerEpoch(),
                CollectionConverters.asScala(request.partitionStates()));
            StopReplicaResponseData response = new StopReplicaResponseData().setErrorCode(outcome._2().code());
            CollectionConverters.asJava(outcome._1()).forEach((partition, error) -> response.partitionErrors().add(
                new StopReplicaResponseData.StopReplicaPartitionError()
                    .setTopicName(partition.topic())
                    .setPartitionIndex(partition.partition())
                    .setErrorCode(error.code())));
            return response;
        }

        private ApiMessage updateMetadata(UpdateMetadataRequest request) {
            replicas.maybeUpdateMetadataCache(0, request);
            return new UpdateMetadataResponseData();
        }

        /** Begins to move a replica to another disk, as AlterReplicaLogDirs does. The move never ends. */
        void moveToDisk(JsonNode command) {
            TopicPartition partition = new TopicPartition(command.get("topic").asText(), command.get("partition").asInt());
            replicas.alterReplicaLogDirs(CollectionConverters.asScala(Map.of(partition, command.get("disk").asText())));
        }

        void listLogs(ArrayNode listed) {
            for (UnifiedLog log : CollectionConverters.asJava(logs.allLogs())) {
                listed.addArray()
                    .add(log.topicPartition().topic())
                    .add(log.topicPartition().partition())
                    .add(log.isFuture())
                    .add(text(log.topicId().isDefined() ? log.topicId().get() : null));
            }
        }

        void describe(ObjectNode result) {
            ObjectNode hosted = result.putObject("replicas");
            for (UnifiedLog log : CollectionConverters.asJava(logs.allLogs())) {
                Option<Partition> online = replicas.onlinePartition(log.topicPartition());
                if (online.isDefined() && online.get().leaderReplicaIdOpt().isDefined()) {
                    Partition partition = online.get();
                    hosted.putPOJO(log.topicPartition().toString(), List.of(
                        partition.leaderReplicaIdOpt().get(),
                        partition.getLeaderEpoch(),
                        CollectionConverters.asJava(partition.assignmentState().replicas())));
                }
            }
        }

        /** Copies the broker's directory as it is now, since a shutdown would complete its files. */
        void kill(JsonNode command) throws IOException {
            Path from = Path.of(command.get("directory").asText());
            Path to = Path.of(command.get("copy").asText());
            try (Stream<Path> files = Files.walk(from)) {
                for (Path file : files.toList()) {
                    Files.copy(file, to.resolve(from.relativize(file)));
                }
            }
            // A gauge for each directory would keep the LogManager in memory.
            MetricsRegistry gauges = KafkaYammerMetrics.defaultRegistry();
            gauges.allMetrics().keySet().stream()
                .filter(name -> name.getMBeanName().contains(from.toString()))
                .forEach(gauges::removeMetric);
            CompletableFuture.runAsync(() -> {
                replicas.shutdown(false);
                CollectionConverters.asJava(logs.allLogs()).forEach(UnifiedLog::closeHandlers);
            });
        }
    }

    /** The brokers have no network, so followers and future replicas fetch nothing. */
    static final class WithoutFetchers extends ReplicaManager {
        WithoutFetchers(KafkaConfig config, Broker broker, BrokerTopicStats stats, LogDirFailureChannel failures) {
            super(
                config, METRICS, Time.SYSTEM, broker.scheduler, broker.logs, Option.empty(), quotas, broker.cache,
                failures, null, stats, new AtomicBoolean(), Option.empty(), Option.empty(), Option.empty(),
                Option.empty(), Option.empty(), Option.empty(), Option.empty(), () -> -1L, Option.empty(),
                DirectoryEventHandler.NOOP);
        }

        @Override public ReplicaFetcherManager createReplicaFetcherManager(
            Metrics metrics, Time time, Option<String> prefix, ReplicationQuotaManager quota
        ) {
            return new ReplicaFetcherManager(
                config(), this, metrics, time, prefix, quota, () -> MetadataVersion.IBP_3_9_IV0, () -> -1L
            ) {
                @Override public void addFetcherForPartitions(scala.collection.Map<TopicPartition, InitialFetchState> all) { }
            };
        }

        @Override public ReplicaAlterLogDirsManager createReplicaAlterLogDirsManager(
            ReplicationQuotaManager quota, BrokerTopicStats stats
        ) {
            return new ReplicaAlterLogDirsManager(config(), this, quota, stats, DirectoryEventHandler.NOOP) {
                @Override public void addFetcherForPartitions(scala.collection.Map<TopicPartition, InitialFetchState> all) { }
            };
        }
    }

    private static String text(Uuid id) {
        return id == null ? null : id.toString();
    }
}
