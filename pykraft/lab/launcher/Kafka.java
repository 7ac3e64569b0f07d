package kafka;

import java.util.Properties;
import org.slf4j.LoggerFactory;
import pykraft.ControllerProcess;

/**
 * The main class of kafka-server-start.sh. It runs pykraft for a controller, and Kafka for any other node.
 *
 * <p>This hides Kafka's class of the same name, which only forwards to the Scala object Kafka$.
 */
public final class Kafka {
    private Kafka() {}

    public static Properties getPropsFromArgs(String[] args) {
        return Kafka$.MODULE$.getPropsFromArgs(args);
    }

    public static void main(String[] args) {
        try {
            KafkaNode node = new KafkaNode(getPropsFromArgs(args));
            if (node.isOnlyController()) {
                System.exit(ControllerProcess.run(node.id(), args));
            }
            if (node.isController()) {
                LoggerFactory.getLogger("pykraft").warn(
                    "This node is also a broker, so it runs Kafka's controller. pykraft needs process.roles=controller.");
            }
        } catch (Exception error) {
            LoggerFactory.getLogger("pykraft").error("Exiting Kafka due to fatal exception", error);
            System.exit(1);
        }
        Kafka$.MODULE$.main(args);
    }
}
