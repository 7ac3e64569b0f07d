package pykraft.suite;

import static pykraft.suite.Answers.part;

import com.yammer.metrics.core.Gauge;
import com.yammer.metrics.core.MetricName;
import java.net.InetAddress;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.IntSupplier;
import java.util.function.Supplier;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.metrics.Measurable;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.network.ChannelBuilders;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.security.scram.internals.ScramMechanism;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;
import scala.jdk.javaapi.CollectionConverters;

/** What tests read of a broker's authentication: its credentials and tokens, and how many sessions have expired. */
public final class Logins {
    private static final MetricName EXPIRED = new MetricName("kafka.network", "SocketServer", "ExpiredConnectionsKilledCount");

    private final Supplier<MetadataImage> image;
    private final IntSupplier expiredSessions;

    Logins(Supplier<MetadataImage> image, IntSupplier expiredSessions) {
        this.image = image;
        this.expiredSessions = expiredSessions;
        KafkaYammerMetrics.defaultRegistry().removeMetric(EXPIRED);
        KafkaYammerMetrics.defaultRegistry().newGauge(EXPIRED, new Gauge<Double>() {
            @Override
            public Double value() {
                return (double) expiredSessions.getAsInt();
            }
        });
    }

    /** The listeners in their order, each with the principal that the test's builder gives to peers without TLS or SASL. */
    static Map<String, String> principals(KafkaConfig config) {
        Map<String, String> principals = new LinkedHashMap<>();
        for (var listener : CollectionConverters.asJava(config.listeners())) {
            var name = listener.listenerName();
            KafkaPrincipal principal = listener.securityProtocol() != SecurityProtocol.PLAINTEXT ? KafkaPrincipal.ANONYMOUS
                : ChannelBuilders.createPrincipalBuilder(config.valuesWithPrefixOverride(name.configPrefix()), null, null)
                    .build(new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), name.value()));
            principals.put(name.value(), principal.toString());
        }
        return principals;
    }

    public Metrics metrics() {
        Metrics metrics = new Metrics();
        metrics.addMetric(
            metrics.metricName("expired-connections-killed-count", "socket-server-metrics"),
            (Measurable) (config, now) -> expiredSessions.getAsInt());
        return metrics;
    }

    public CredentialProvider credentials() {
        CredentialProvider provider = new CredentialProvider(ScramMechanism.mechanismNames(), tokens());
        image.get().scram().mechanisms().forEach((mechanism, users) -> users.forEach(
            (user, data) -> provider.updateCredential(mechanism, user, data.toCredential(mechanism))));
        return provider;
    }

    public DelegationTokenCache tokens() {
        return part(DelegationTokenCache.class, Map.of("tokens", arguments ->
            image.get().delegationTokens().tokens().values().stream().map(each -> each.tokenInformation()).toList()));
    }
}
