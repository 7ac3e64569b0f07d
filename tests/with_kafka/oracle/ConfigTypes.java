import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;

/** Prints "RESOURCE NAME TYPE" for every config of brokers and topics. */
public class ConfigTypes {
    public static void main(String[] arguments) throws Exception {
        print("BROKER", kafka.server.KafkaConfig.configDef().configKeys());
        print("TOPIC", org.apache.kafka.storage.internals.log.LogConfig.configKeys());
    }

    private static void print(String resource, Map<String, ConfigDef.ConfigKey> keys) {
        keys.forEach((name, key) -> System.out.println(resource + " " + name + " " + key.type));
    }
}
