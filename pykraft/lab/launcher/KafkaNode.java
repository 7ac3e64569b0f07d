package kafka;

import java.util.Collections;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.Importance;
import org.apache.kafka.common.config.ConfigDef.Type;

/** The roles and the id in a node's settings. Kafka's own parser reads them, with config providers. */
final class KafkaNode {
    private static final ConfigDef KEYS = new ConfigDef()
        .define("process.roles", Type.LIST, "", Importance.HIGH, "")
        .define("node.id", Type.INT, -1, Importance.HIGH, "")
        .define("broker.id", Type.INT, -1, Importance.HIGH, "");

    private final AbstractConfig config;

    KafkaNode(Properties settings) {
        config = new AbstractConfig(KEYS, settings, false);
    }

    boolean isController() {
        return roles().contains("controller");
    }

    boolean isOnlyController() {
        return roles().equals(Collections.singletonList("controller"));
    }

    int id() {
        return Math.max(config.getInt("node.id"), config.getInt("broker.id"));
    }

    private List<String> roles() {
        return config.getList("process.roles");
    }
}
