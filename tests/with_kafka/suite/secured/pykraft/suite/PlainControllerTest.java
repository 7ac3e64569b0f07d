package pykraft.suite;

import kafka.api.SaslSslAdminIntegrationTest;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.server.common.MetadataVersion;

/** Kafka's tests of requests for administrators who log in, where brokers log in at the controller with PLAIN. */
public class PlainControllerTest extends SaslSslAdminIntegrationTest {
    public PlainControllerTest() {
        String user = kafkaPrincipal().getName();
        serverConfig().putAll(ControllerListener.withLogin(ControllerListener.withKeysInFiles(), "PLAIN", String.format(
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"%s\" password=\"secret\" user_%s=\"secret\";",
            user, user)));
    }

    @Override
    public SecurityProtocol controllerListenerSecurityProtocol() {
        return SecurityProtocol.SASL_SSL;
    }

    /** That of real clusters. Kafka's harness has one of the next release, whose settings of topics pykraft then has. */
    @Override
    public MetadataVersion metadataVersion() {
        return MetadataVersion.latestProduction();
    }
}
