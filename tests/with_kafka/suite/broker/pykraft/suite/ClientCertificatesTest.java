package pykraft.suite;

import java.io.IOException;
import java.security.GeneralSecurityException;
import java.util.Properties;
import kafka.api.SslEndToEndAuthorizationTest;
import org.apache.kafka.common.network.ConnectionMode;
import org.apache.kafka.test.TestSslUtils;

/** Kafka's tests of what clients with certificates may do. Theirs are signed with SHA-1, which OpenSSL does not request. */
public class ClientCertificatesTest extends SslEndToEndAuthorizationTest {
    private static final int DAYS = 30;

    @Override
    public Properties clientSecurityProps(String alias) {
        return withCertificate(alias, clientPrincipal().getName().split(",CN=", 2)[1]);
    }

    @Override
    public Properties superuserSecurityProps(String alias) {
        return withCertificate(alias, "super-user");
    }

    private Properties withCertificate(String alias, String commonName) {
        Properties settings = new Properties();
        try {
            settings.putAll(new TestSslUtils.SslConfigsBuilder(ConnectionMode.CLIENT)
                .useClientCert(true).createNewTrustStore(trustStoreFile().get()).certAlias(alias).cn(commonName)
                .certBuilder(new TestSslUtils.CertificateBuilder(DAYS, "SHA256withRSA")).tlsProtocol("TLSv1.3").build());
        } catch (IOException | GeneralSecurityException error) {
            throw new IllegalStateException(error);
        }
        settings.put("security.protocol", "SSL");
        return settings;
    }
}
