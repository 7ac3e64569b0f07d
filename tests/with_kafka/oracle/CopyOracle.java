import com.fasterxml.jackson.core.json.JsonWriteFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.json.JsonMapper;
import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import kafka.log.LogManager;
import kafka.log.UnifiedLog;
import kafka.network.ConnectionQuotas;
import kafka.security.authorizer.AclAuthorizer;
import kafka.server.BrokerConfigHandler;
import kafka.server.BrokerTopicStats;
import kafka.server.ClientIdConfigHandler;
import kafka.server.ClientQuotaManager;
import kafka.server.ConfigHandler;
import kafka.server.IpConfigHandler;
import kafka.server.KafkaConfig;
import kafka.server.QuotaFactory;
import kafka.server.TopicConfigHandler;
import kafka.server.UserConfigHandler;
import kafka.server.ZkConfigManager;
import kafka.server.metadata.ZkConfigRepository;
import kafka.zk.AdminZkClient;
import kafka.zk.KafkaZkClient;
import kafka.zk.ZkMigrationClient;
import kafka.zk.ZkVersion;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.Quota;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.ObjectSerializationCache;
import org.apache.kafka.common.security.scram.ScramCredential;
import org.apache.kafka.common.security.scram.internals.ScramCredentialUtils;
import org.apache.kafka.common.security.scram.internals.ScramMechanism;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.common.utils.Sanitizer;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.metadata.migration.KRaftMigrationOperationConsumer;
import org.apache.kafka.metadata.migration.KRaftMigrationZkWriter;
import org.apache.kafka.metadata.migration.ZkMigrationLeadershipState;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.security.PasswordEncoder;
import org.apache.kafka.server.common.ApiMessageAndVersion;
import org.apache.kafka.server.util.KafkaScheduler;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.LogDirFailureChannel;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.common.PathUtils;
import org.apache.zookeeper.server.NIOServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;
import scala.Option;
import scala.jdk.javaapi.CollectionConverters;
import scala.runtime.BoxedUnit;

/**
 * A ZooKeeper with the classes of Kafka that read and write it in a migration. The arguments are a data directory and
 * tickTime. The first result is the port of the ZooKeeper. Each input line is a JSON object that names a method of
 * Cluster in "call" and that cluster's chroot in "at", and gets one result. Bytes are in Base64.
 */
public class CopyOracle {
    static final ObjectMapper JSON = JsonMapper.builder().enable(JsonWriteFeature.ESCAPE_NON_ASCII).build();

    public static void main(String[] arguments) throws Exception {
        var directory = new File(arguments[0]);
        var factory = new NIOServerCnxnFactory();
        factory.configure(new InetSocketAddress("127.0.0.1", 0), 0);
        factory.startup(new ZooKeeperServer(directory, directory, Integer.parseInt(arguments[1])));
        System.out.println("result " + factory.getLocalPort());
        var clusters = new HashMap<String, Cluster>();
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try {
            for (String line; (line = lines.readLine()) != null; ) {
                JsonNode request = JSON.readTree(line);
                Cluster cluster = clusters.computeIfAbsent(
                    request.get("at").asText(), chroot -> new Cluster("127.0.0.1:" + factory.getLocalPort() + chroot));
                var method = Cluster.class.getDeclaredMethod(request.get("call").asText(), JsonNode.class);
                System.out.println("result " + JSON.writeValueAsString(method.invoke(cluster, request)));
            }
        } catch (Exception error) {
            error.printStackTrace();
        }
        System.exit(0);
    }

    /** One cluster's znodes, and the migration's state under Kafka's controller. */
    static class Cluster {
        final KafkaZkClient client;
        KafkaConfig config;
        PasswordEncoder passwords = PasswordEncoder.NOOP;
        MetadataImage image;
        ZkMigrationLeadershipState leadership;
        ReadingBroker reading;

        Cluster(String connect) {
            client = KafkaZkClient.apply(connect, false, 60_000, 60_000, 10, Time.SYSTEM, "oracle",
                new ZKClientConfig(), "oracle", connect, true, false);
            client.createTopLevelPaths();
        }

        ZkMigrationClient migration() {
            return ZkMigrationClient.apply(client, passwords);
        }

        /** Deletes everything, and takes the brokers' "settings". */
        Object reset(JsonNode request) {
            for (String child : CollectionConverters.asJava(client.getChildren("/"))) {
                client.deleteRecursive("/" + child, ZkVersion.MatchAnyVersion());
            }
            client.createTopLevelPaths();
            client.createAclPaths();
            client.createDelegationTokenPaths();
            var settings = new HashMap<>(Map.of("broker.id", "1", "zookeeper.connect", "unused"));
            request.get("settings").fields().forEachRemaining(field -> settings.put(field.getKey(), field.getValue().asText()));
            config = new KafkaConfig(settings, false);
            passwords = PasswordEncoder.encrypting(config.passwordEncoderSecret().get(),
                config.passwordEncoderKeyFactoryAlgorithm(), config.passwordEncoderCipherAlgorithm(),
                config.passwordEncoderKeyLength(), config.passwordEncoderIterations());
            image = MetadataImage.EMPTY;
            leadership = null;
            return null;
        }

        Object encrypt(JsonNode request) throws Exception {
            return passwords.encode(new Password(request.get("password").asText()));
        }

        /** Writes those "znodes" whose paths ZooKeeper accepts, and returns these paths. */
        Object load(JsonNode request) throws Exception {
            var loaded = new ArrayList<String>();
            for (var znodes = request.get("znodes").fields(); znodes.hasNext(); ) {
                var znode = znodes.next();
                if (failure(() -> PathUtils.validatePath(znode.getKey())).isEmpty()) {
                    client.makeSurePersistentPathExists(znode.getKey());
                    client.currentZooKeeper().setData(znode.getKey(), znode.getValue().binaryValue(), -1);
                    loaded.add(znode.getKey());
                }
            }
            return loaded;
        }

        /** Returns the "records" of the copy, and its "failure" or an empty text. */
        Object copy(JsonNode request) {
            var records = new ArrayList<byte[]>();
            String failure = failure(() -> {
                migration().readBrokerIds();
                migration().readAllMetadata(batch -> batch.forEach(record -> records.add(encode(record))), id -> { });
            });
            return Map.of("records", records, "failure", failure);
        }

        /** Runs the copy while the znode at "path" has "data". */
        Object copyWith(JsonNode request) throws Exception {
            String path = request.get("path").asText();
            boolean existed = client.pathExists(path);
            client.makeSurePersistentPathExists(path);
            byte[] before = client.currentZooKeeper().getData(path, false, null);
            client.currentZooKeeper().setData(path, request.get("data").binaryValue(), -1);
            Object result = copy(request);
            client.currentZooKeeper().setData(path, before, -1);
            if (!existed) client.deleteRecursive(path, ZkVersion.MatchAnyVersion());
            return result;
        }

        /** Applies "records" to the image, and writes them to ZooKeeper if they are "dual". Returns the failures. */
        Object commit(JsonNode request) throws Exception {
            MetadataImage previous = image;
            var delta = new MetadataDelta(previous);
            for (JsonNode record : request.get("records")) {
                byte[] data = record.binaryValue();
                var buffer = new ByteBufferAccessor(ByteBuffer.wrap(data));
                delta.replay(MetadataRecordSerde.INSTANCE.read(buffer, data.length).message());
            }
            image = delta.apply(new MetadataProvenance(previous.offset() + 1, 1, 0));
            if (!request.get("dual").asBoolean()) return List.of();
            return write(consumer -> writer().handleDelta(previous, image, delta, consumer));
        }

        /** Runs the full sync of a new controller, and returns the failures. */
        Object sync(JsonNode request) {
            if (leadership == null) {
                var elected = ZkMigrationLeadershipState.EMPTY.withNewKRaftController(3000, 1);
                leadership = migration().claimControllerLeadership(migration().getOrCreateMigrationRecoveryState(elected));
            }
            return write(consumer -> writer().handleSnapshot(image, consumer));
        }

        KRaftMigrationZkWriter writer() {
            return new KRaftMigrationZkWriter(migration(), message -> { });
        }

        /** Unlike Kafka's controller, this goes on after a failed operation, so that it hides no other difference. */
        List<String> write(Consumer<KRaftMigrationOperationConsumer> writes) {
            var failures = new ArrayList<String>();
            failures.add(failure(() -> writes.accept(
                (type, message, operation) -> failures.add(failure(() -> leadership = operation.apply(leadership))))));
            failures.removeIf(String::isEmpty);
            return failures;
        }

        /** Returns the facts of broker 1 after a start, for enough orders that each znode of an entity is read last once. */
        Object start(JsonNode request) throws Exception {
            var admin = new AdminZkClient(client, Option.empty());
            var configs = new TreeMap<String, Properties>();
            for (String type : List.of("users", "clients", "ips", "brokers", "topics")) {
                CollectionConverters.asJava(admin.fetchAllEntityConfigs(type))
                    .forEach((name, properties) -> configs.put(type + "/" + name, properties));
            }
            CollectionConverters.asJava(admin.fetchAllChildEntityConfigs("users", "clients"))
                .forEach((name, properties) -> configs.put("users/" + name, properties));
            var spellings = new TreeMap<String, List<String>>();
            for (String entity : configs.keySet()) {
                spellings.computeIfAbsent(Sanitizer.desanitize(entity), name -> new ArrayList<>()).add(entity);
            }
            int orders = spellings.values().stream().mapToInt(List::size).max().orElse(1);
            var starts = new ArrayList<List<List<?>>>();
            while (starts.size() < orders) {
                var broker = new StartingBroker(new KafkaConfig(config.originals(), false));
                for (List<String> entities : spellings.values()) {
                    Collections.rotate(entities, 1);
                    entities.forEach(entity -> broker.read(entity, configs.get(entity)));
                }
                starts.add(broker.facts(client, request.get("users")));
            }
            return starts;
        }

        /** Begins the start of a broker whose log directory is "directory", and returns its first step. */
        Object beginStart(JsonNode request) throws Exception {
            reading = new ReadingBroker(client, request.get("directory").asText());
            return reading.steps.take();
        }

        /** Lets that start take its step, and returns the next one. It is empty if the start is complete. */
        Object step(JsonNode request) throws Exception {
            reading.permits.release();
            return reading.steps.take();
        }

        /** Waits until that broker has followed "count" notifications in all. */
        Object follow(JsonNode request) throws Exception {
            while (reading.followed < request.get("count").asInt()) {
                if (!reading.notifications.tryAcquire(60, TimeUnit.SECONDS)) throw new IllegalStateException("no notification");
                reading.followed++;
            }
            return null;
        }

        /** Creates the log of "topic" as Partition.createLog does, with the config in ZooKeeper. */
        Object createLog(JsonNode request) {
            var partition = new TopicPartition(request.get("topic").asText(), 0);
            reading.logs.initializingLog(partition);
            var log = reading.logs.getOrCreateLog(partition, true, false, Option.empty(), Option.empty());
            reading.logs.finishedInitializingLog(partition, Option.apply(log));
            return null;
        }

        /** Stops that broker, and returns its facts. */
        Object endBroker(JsonNode request) throws Exception {
            reading.manager.shutdown();
            for (UnifiedLog log : CollectionConverters.asJava(reading.logs.allLogs())) {
                log.config().overriddenConfigs.forEach(
                    key -> reading.broker.note(List.of("topics", log.topicPartition().topic()), key, log.config().originals().get(key)));
                log.close();
            }
            reading.scheduler.shutdown();
            return reading.broker.facts(client, request.get("users"));
        }
    }

    /** Kafka's ZkConfigManager and LogManager. The thread of the start waits for a permit before each step. */
    static class ReadingBroker {
        final BlockingQueue<List<String>> steps = new LinkedBlockingQueue<>();
        final Semaphore permits = new Semaphore(0), notifications = new Semaphore(0);
        final KafkaScheduler scheduler = new KafkaScheduler(1);
        final Thread start = new Thread(this::start);
        final StartingBroker broker;
        final LogManager logs;
        final ZkConfigManager manager;
        int followed;

        ReadingBroker(KafkaZkClient client, String directory) throws Exception {
            var settings = Map.of("broker.id", "1", "zookeeper.connect", "unused", "log.dirs", directory, "log.cleaner.enable", "false");
            broker = new StartingBroker(new KafkaConfig(settings, false));
            scheduler.startup();
            logs = LogManager.apply(broker.config, CollectionConverters.asScala(List.<String>of()).toSeq(), ZkConfigRepository.apply(client),
                scheduler, Time.SYSTEM, new BrokerTopicStats(false), new LogDirFailureChannel(1), true);
            var handlers = new HashMap<String, ConfigHandler>();
            broker.handlers.keySet().forEach(type -> handlers.put(type, (name, properties) -> apply(type, name, properties)));
            var stepping = new KafkaZkClient(field(KafkaZkClient.class, client, "kafka$zk$KafkaZkClient$$zooKeeperClient"), false, Time.SYSTEM, false) {
                @Override
                public scala.collection.Seq<String> getAllEntitiesWithConfig(String type) {
                    await("list", type);
                    return super.getAllEntitiesWithConfig(type);
                }

                @Override
                public Properties getEntityConfigs(String type, String name) {
                    await("read", type + "/" + name);
                    return super.getEntityConfigs(type, name);
                }
            };
            manager = new ZkConfigManager(stepping, CollectionConverters.asScala(handlers));
            start.start();
        }

        void start() {
            try {
                manager.startup();
            } finally {
                steps.add(List.of());
            }
        }

        void await(String action, String name) {
            if (Thread.currentThread() != start) return;
            steps.add(List.of(action, name));
            permits.acquireUninterruptibly();
        }

        void apply(String type, String name, Properties properties) {
            await("apply", type + "/" + name);
            if (type.equals("topics")) {
                logs.updateTopicConfig(name, properties, false, false, true);
            } else {
                broker.read(type + "/" + name, properties);
            }
            if (Thread.currentThread() != start) notifications.release();
        }
    }

    /** The handlers that ZkConfigManager calls at a broker's start. A fact is a subject, a key and a value. */
    static class StartingBroker {
        final List<List<?>> facts = new ArrayList<>();
        final Metrics metrics = new Metrics();
        final CredentialProvider credentials = new CredentialProvider(
            ScramMechanism.mechanismNames(), new DelegationTokenCache(ScramMechanism.mechanismNames()));
        final KafkaConfig config;
        final QuotaFactory.QuotaManagers quotas;
        final ConnectionQuotas connections;
        final Map<String, ConfigHandler> handlers;

        StartingBroker(KafkaConfig config) {
            this.config = config;
            config.dynamicConfig().initialize(Option.empty(), Option.empty());
            quotas = QuotaFactory.instantiate(config, metrics, Time.SYSTEM, "");
            connections = new ConnectionQuotas(config, Time.SYSTEM, metrics);
            handlers = Map.of(
                "users", new UserConfigHandler(quotas, credentials), "clients", new ClientIdConfigHandler(quotas),
                "ips", new IpConfigHandler(connections), "brokers", new BrokerConfigHandler(config, quotas),
                "topics", this::readTopic);
        }

        void read(String entity, Properties properties) {
            String[] parts = entity.split("/", 2);
            String failure = failure(() -> handlers.get(parts[0]).processConfigChanges(parts[1], properties));
            if (!failure.isEmpty()) note(List.of("failure", entity), "", failure);
        }

        void readTopic(String topic, Properties properties) {
            var values = LogConfig.fromProps(Map.of(), properties).values();
            var handler = new TopicConfigHandler(null, config, quotas, Option.empty());
            for (String key : properties.stringPropertyNames()) {
                boolean isThrottle = key.endsWith(".throttled.replicas");
                note(List.of("topics", topic), key, isThrottle ? handler.parseThrottledPartitions(properties, 1, key) : values.get(key));
            }
        }

        void note(List<?> subject, String key, Object value) {
            facts.add(List.of(subject, key, String.valueOf(value)));
        }

        List<List<?>> facts(KafkaZkClient client, JsonNode users) throws Exception {
            noteQuotas("producer_byte_rate", quotas.produce());
            noteQuotas("consumer_byte_rate", quotas.fetch());
            noteQuotas("request_percentage", quotas.request());
            noteQuotas("controller_mutation_rate", quotas.controllerMutation());
            Map<InetAddress, ?> rates = field(ConnectionQuotas.class, connections, "connectionRatePerIp");
            rates.forEach((address, rate) -> note(List.of("ips", address.getHostAddress()), "connection_creation_rate", rate));
            int defaultRate = field(ConnectionQuotas.class, connections, "defaultConnectionRatePerIp");
            if (defaultRate != Integer.MAX_VALUE) note(Arrays.asList("ips", null), "connection_creation_rate", defaultRate);
            for (String mechanism : ScramMechanism.mechanismNames()) {
                for (JsonNode user : users) {
                    var found = credentials.credentialCache.cache(mechanism, ScramCredential.class).get(user.asText());
                    if (found != null) note(List.of("users", user.asText()), mechanism, ScramCredentialUtils.credentialToString(found));
                }
            }
            CollectionConverters.asJava(config.dynamicConfig().currentDynamicBrokerConfigs())
                .forEach((key, value) -> note(List.of("brokers", "1"), key, value));
            CollectionConverters.asJava(config.dynamicConfig().currentDynamicDefaultConfigs())
                .forEach((key, value) -> note(Arrays.asList("brokers", null), key, value));
            AclAuthorizer.loadAllAcls(client, client, (resource, acls) -> {
                CollectionConverters.asJava(acls.acls()).forEach(acl -> note(List.of("acls", resource.toString()), acl.toString(), ""));
                return BoxedUnit.UNIT;
            });
            for (String id : CollectionConverters.asJava(client.getChildren("/delegation_token/tokens"))) {
                note(List.of("tokens", id), "", client.getDelegationTokenInfo(id));
            }
            quotas.shutdown();
            metrics.close();
            return facts;
        }

        /** The broker looks up a user's quota by the escaped name of the principal, and so finds no other. */
        void noteQuotas(String key, ClientQuotaManager manager) throws Exception {
            Object callback = field(ClientQuotaManager.class, manager, "quotaCallback");
            Map<ClientQuotaManager.KafkaQuotaEntity, Quota> overrides = field(callback.getClass(), callback, "overriddenQuotas");
            overrides.forEach((entity, quota) -> {
                var subject = new ArrayList<String>();
                for (var part : entity.configEntities()) {
                    switch (part.entityType()) {
                        case USER -> {
                            if (!Sanitizer.sanitize(part.name()).equals(entity.sanitizedUser())) return;
                            subject.addAll(List.of("users", part.name()));
                        }
                        case CLIENT_ID -> subject.addAll(List.of("clients", part.name()));
                        case DEFAULT_USER -> subject.addAll(Arrays.asList("users", null));
                        case DEFAULT_CLIENT_ID -> subject.addAll(Arrays.asList("clients", null));
                    }
                }
                note(subject, key, quota.bound());
            });
        }
    }

    @SuppressWarnings("unchecked")
    static <T> T field(Class<?> type, Object object, String name) throws Exception {
        var field = type.getDeclaredField(name);
        field.setAccessible(true);
        return (T) field.get(object);
    }

    static byte[] encode(ApiMessageAndVersion record) {
        var cache = new ObjectSerializationCache();
        var buffer = ByteBuffer.allocate(MetadataRecordSerde.INSTANCE.recordSize(record, cache));
        MetadataRecordSerde.INSTANCE.write(record, cache, new ByteBufferAccessor(buffer));
        return buffer.array();
    }

    static String failure(Runnable action) {
        try {
            action.run();
            return "";
        } catch (Exception error) {
            return error.toString();
        }
    }
}
