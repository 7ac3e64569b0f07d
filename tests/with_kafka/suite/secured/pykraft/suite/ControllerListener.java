package pykraft.suite;

import java.io.File;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.network.ConnectionMode;
import org.apache.kafka.test.TestSslUtils;

/**
 * Settings of brokers and controllers for the controller's listener, where Kafka's own tests have none: one certificate,
 * which all nodes have and trust.
 *
 * Brokers take for this listener what they have for all, unless it is set here. So keys are where those of their other
 * listeners are: in files, or in the settings.
 */
final class ControllerListener {
    static final String PREFIX = "listener.name.controller.";
    private static final int DAYS = 30;

    private ControllerListener() { }

    static Properties withKeysInFiles() {
        try {
            File trusted = File.createTempFile("trusted", ".jks");
            trusted.deleteOnExit();
            return ofListener(certificate().createNewTrustStore(trusted).build());
        } catch (IOException | GeneralSecurityException error) {
            throw new IllegalStateException(error);
        }
    }

    static Properties withKeysInSettings() {
        try {
            return ofListener(certificate().usePem(true).build());
        } catch (IOException | GeneralSecurityException error) {
            throw new IllegalStateException(error);
        }
    }

    /** These, and a login with a mechanism; `module` is a line of JAAS for both sides. */
    static Properties withLogin(Properties settings, String mechanism, String module) {
        settings.setProperty("sasl.mechanism.controller.protocol", mechanism);
        settings.setProperty(PREFIX + "sasl.enabled.mechanisms", mechanism);
        settings.setProperty(PREFIX + mechanism.toLowerCase() + ".sasl.jaas.config", module);
        return settings;
    }

    /** Kafka's tests sign theirs with SHA-1. Java does not show such a one to OpenSSL, which takes none by default. */
    private static TestSslUtils.SslConfigsBuilder certificate() {
        return new TestSslUtils.SslConfigsBuilder(ConnectionMode.SERVER)
            .certBuilder(new TestSslUtils.CertificateBuilder(DAYS, "SHA256withRSA"));
    }

    private static Properties ofListener(Map<String, Object> made) {
        Properties settings = new Properties();
        made.forEach((key, value) -> settings.setProperty(PREFIX + key, text(value)));
        return settings;
    }

    private static String text(Object value) {
        if (value instanceof List<?> list) {
            return String.join(",", list.stream().map(String::valueOf).toList());
        }
        return value instanceof Password password ? password.value() : value.toString();
    }
}
