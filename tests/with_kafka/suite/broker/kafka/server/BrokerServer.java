package kafka.server;

import java.time.Duration;
import kafka.log.LogManager;
import kafka.network.SocketServer;
import kafka.server.metadata.KRaftMetadataCache;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.metrics.KafkaMetricsGroup;
import org.apache.kafka.server.metrics.LinuxIoMetricsCollector;
import pykraft.suite.PykraftBroker;
import scala.Option;

/** Stands ahead of Kafka's class of this name on the class path of Kafka's tests, and runs pykraft's broker in its place. */
public class BrokerServer implements KafkaBroker {
    private final SharedServer sharedServer;
    private final PykraftBroker broker;

    public BrokerServer(SharedServer sharedServer) {
        this.sharedServer = sharedServer;
        this.broker = new PykraftBroker(sharedServer);
    }

    public void startup() { broker.start(); }
    public void shutdown() { broker.stop(); }
    public void shutdown(Duration timeout) { broker.stop(); }
    public void awaitShutdown() { }
    public boolean isShutdown() { return !broker.isRunning(); }
    public BrokerState brokerState() { return broker.isRunning() ? BrokerState.RUNNING : BrokerState.SHUTTING_DOWN; }

    public SharedServer sharedServer() { return sharedServer; }
    public KafkaConfig config() { return sharedServer.brokerConfig(); }
    public String clusterId() { return sharedServer.clusterId(); }
    public int boundPort(ListenerName listener) { return broker.port(listener); }
    public SocketServer socketServer() { return broker.socketServer(); }
    public KRaftMetadataCache metadataCache() { return broker.metadataCache(); }
    public KafkaApis dataPlaneRequestProcessor() { return broker.apis(); }
    public GroupCoordinator groupCoordinator() { return broker.groupCoordinator(); }
    public BrokerLifecycleManager lifecycleManager() { return broker.lifecycleManager(); }
    public LogManager logManager() { return broker.logManager(); }
    public ReplicaManager replicaManager() { return broker.replicaManager(); }
    public Metrics metrics() { return broker.logins().metrics(); }
    public CredentialProvider credentialProvider() { return broker.logins().credentials(); }
    public DelegationTokenCache tokenCache() { return broker.logins().tokens(); }

    public Option<Authorizer> authorizer() {
        return config().originals().containsKey("authorizer.class.name") ? Option.apply(broker.authorizer()) : Option.empty();
    }

    /** A test that gets this reads the Java broker's inner state, and belongs into left_out_brokers.txt. */
    private static UnsupportedOperationException innerState() {
        return new UnsupportedOperationException("pykraft has no BrokerServer." + new Throwable().getStackTrace()[1].getMethodName());
    }

    public KafkaRequestHandlerPool dataPlaneRequestHandlerPool() { throw innerState(); }
    public org.apache.kafka.server.util.Scheduler kafkaScheduler() { throw innerState(); }
    public org.apache.kafka.server.metrics.KafkaYammerMetrics kafkaYammerMetrics() { throw innerState(); }
    public Option<kafka.log.remote.RemoteLogManager> remoteLogManagerOpt() { throw innerState(); }
    public QuotaFactory.QuotaManagers quotaManagers() { throw innerState(); }
    public BrokerTopicStats brokerTopicStats() { throw innerState(); }
    public org.apache.kafka.server.NodeToControllerChannelManager clientToControllerChannelManager() { throw innerState(); }
    public KafkaMetricsGroup kafka$server$KafkaBroker$$metricsGroup() { throw innerState(); }
    public LinuxIoMetricsCollector kafka$server$KafkaBroker$$linuxIoMetricsCollector() { throw innerState(); }
    public int NumFetchSessionCacheShards() { throw innerState(); }

    // The fields of the Scala traits.
    public String logIdent() { return ""; }
    public void logIdent_$eq(String ident) { }
    public void kafka$server$KafkaBroker$_setter_$NumFetchSessionCacheShards_$eq(int count) { }
    public void kafka$server$KafkaBroker$_setter_$kafka$server$KafkaBroker$$metricsGroup_$eq(KafkaMetricsGroup group) { }
    public void kafka$server$KafkaBroker$_setter_$kafka$server$KafkaBroker$$linuxIoMetricsCollector_$eq(LinuxIoMetricsCollector io) { }
}
