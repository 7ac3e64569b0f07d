import java.lang.reflect.Method;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.common.config.ConfigDef;

/** Prints name, type, update mode, whether it is internal, and the default of every broker config, with tabs between. */
public class BrokerConfigs {
    public static void main(String[] arguments) throws Exception {
        Map<?, ?> modes = updateModes();
        Class<?> config = Class.forName("kafka.server.KafkaConfig$");
        Method definitions = config.getDeclaredMethod("configDef");
        definitions.setAccessible(true);
        ConfigDef all = (ConfigDef) definitions.invoke(config.getField("MODULE$").get(null));
        new TreeMap<>(all.configKeys()).forEach((name, key) -> System.out.println(String.join(
            "\t", name, key.type.name(), modes.containsKey(name) ? modes.get(name).toString() : "read-only",
            String.valueOf(key.internalConfig),
            key.hasDefault() && key.defaultValue != null ? "=" + ConfigDef.convertToString(key.defaultValue, key.type) : "")));
    }

    private static Map<?, ?> updateModes() throws Exception {
        String method = "dynamicConfigUpdateModes";
        try {
            return (Map<?, ?>) Class.forName("org.apache.kafka.server.config.DynamicBrokerConfig").getMethod(method).invoke(null);
        } catch (ClassNotFoundException | NoSuchMethodException stillInScala) {
            Class<?> companion = Class.forName("kafka.server.DynamicBrokerConfig$");
            return (Map<?, ?>) companion.getMethod(method).invoke(companion.getField("MODULE$").get(null));
        }
    }
}
