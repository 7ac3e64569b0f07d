package pykraft.suite;

import java.util.Properties;
import kafka.api.SaslScramSslEndToEndAuthorizationTest;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import scala.Option;

/**
 * Kafka's tests of what users may do who log in with SCRAM, where brokers do so at the controller, too.
 *
 * Their credential is in the log from its formatting on, and they have to log in again all the time.
 */
public class ScramControllerTest extends SaslScramSslEndToEndAuthorizationTest {
    private static final String MECHANISM = "SCRAM-SHA-256";

    public ScramControllerTest() {
        Properties settings = ControllerListener.withLogin(
            ControllerListener.withKeysInSettings(), MECHANISM, jaasAdminLoginModule(MECHANISM, Option.empty()));
        serverConfig().putAll(settings);
        controllerConfig().putAll(settings);
        controllerConfig().setProperty("connections.max.reauth.ms", "1500");
    }

    @Override
    public SecurityProtocol controllerListenerSecurityProtocol() {
        return SecurityProtocol.SASL_SSL;
    }
}
