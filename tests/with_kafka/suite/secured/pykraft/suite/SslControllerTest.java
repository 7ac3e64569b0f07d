package pykraft.suite;

import kafka.api.SslAdminIntegrationTest;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.server.common.MetadataVersion;

/** Kafka's tests of requests for administrators with certificates, where brokers show theirs to the controller, too. */
public class SslControllerTest extends SslAdminIntegrationTest {
    public SslControllerTest() {
        serverConfig().putAll(ControllerListener.withKeysInFiles());
        // The same name as the principal builder of these tests gives, which is a Java class.
        serverConfig().setProperty(
            ControllerListener.PREFIX + "ssl.principal.mapping.rules", "RULE:^.*O=A server.*$/" + kafkaPrincipal().getName() + "/");
    }

    @Override
    public SecurityProtocol controllerListenerSecurityProtocol() {
        return SecurityProtocol.SSL;
    }

    /** That of real clusters. Kafka's harness has one of the next release, whose settings of topics pykraft then has. */
    @Override
    public MetadataVersion metadataVersion() {
        return MetadataVersion.latestProduction();
    }
}
