package pykraft.suite;

import java.util.List;
import java.util.Properties;
import kafka.api.SaslClientsWithInvalidCredentialsTest;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.metadata.storage.Formatter;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import scala.Option;

/** Kafka's tests of clients whose SCRAM user is created late. In 3.9 they run only with ZooKeeper; here they get KRaft. */
public class InvalidCredentialsTest extends SaslClientsWithInvalidCredentialsTest {
    private static final String MECHANISM = "SCRAM-SHA-256";

    @Override
    public void addFormatterSettings(Formatter formatter) {
        formatter.setScramArguments(List.of(MECHANISM + "=[name=scram-admin,password=scram-admin-secret]"));
    }

    @Override
    public void configureSecurityBeforeServersStart(TestInfo info) {
        superuserClientConfig().put("sasl.jaas.config", jaasAdminLoginModule(MECHANISM, Option.empty()));
    }

    @Override
    public scala.collection.immutable.Map<Object, Object> createTopic(
        String topic, int partitions, int replicas, Properties configs, ListenerName listener, Properties client) {
        return super.createTopic(topic, partitions, replicas, configs, listener, superuserClientConfig());
    }

    @ParameterizedTest(name = "quorum=kraft {0}")
    @ValueSource(strings = {"producer", "idempotent", "transactional", "consumer", "assigned", "uncommitted", "admin"})
    public void testClient(String client) {
        switch (client) {
            case "producer" -> testProducerWithAuthenticationFailure(false);
            case "idempotent" -> testProducerWithAuthenticationFailure(true);
            case "transactional" -> testTransactionalProducerWithAuthenticationFailure();
            case "consumer" -> testConsumerWithAuthenticationFailure();
            case "assigned" -> testManualAssignmentConsumerWithAuthenticationFailure();
            case "uncommitted" -> testManualAssignmentConsumerWithAutoCommitDisabledWithAuthenticationFailure();
            default -> testKafkaAdminClientWithAuthenticationFailure();
        }
    }
}
