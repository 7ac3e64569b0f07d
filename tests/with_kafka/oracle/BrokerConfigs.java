import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Function;
import org.apache.kafka.common.config.ConfigDef;

/** Prints every broker config and topic config of a release, in the columns of release_definitions.tsv. */
public class BrokerConfigs {
    public static void main(String[] arguments) throws Exception {
        Map<?, ?> modes = (Map<?, ?>) member("dynamicConfigUpdateModes",
            "org.apache.kafka.server.config.DynamicBrokerConfig", "kafka.server.DynamicBrokerConfig$");
        for (ConfigDef.ConfigKey key : keys(member("configDef", "kafka.server.KafkaConfig$"))) {
            print("broker", key, modes.containsKey(key.name) ? modes.get(key.name).toString() : "read-only");
        }
        Object topics = member("CONFIG", "org.apache.kafka.storage.internals.log.LogConfig");
        Object synonyms = member("ALL_TOPIC_CONFIG_SYNONYMS", "org.apache.kafka.server.config.ServerTopicConfigSynonyms");
        if (topics == null) {
            topics = member("configDefCopy", "kafka.log.LogConfig$");
            synonyms = member("AllTopicConfigSynonyms", "kafka.log.LogConfig$");
        }
        for (ConfigDef.ConfigKey key : keys(topics)) {
            print("topic", key, synonyms((List<?>) ((Map<?, ?>) synonyms).get(key.name)));
        }
    }

    private static Collection<ConfigDef.ConfigKey> keys(Object definitions) {
        return new TreeMap<>(((ConfigDef) definitions).configKeys()).values();
    }

    private static void print(String resource, ConfigDef.ConfigKey key, String details) throws Exception {
        System.out.println(String.join(
            "\t", resource, key.name, key.type.name(),
            key.hasDefault() && key.defaultValue != null ? "=" + ConfigDef.convertToString(key.defaultValue, key.type) : "",
            key.validator == null ? "" : validator(key.validator), details, String.valueOf(key.internalConfig)));
    }

    @SuppressWarnings("unchecked")
    private static String synonyms(List<?> synonyms) throws Exception {
        StringJoiner text = new StringJoiner(" ");
        for (Object each : synonyms == null ? List.of() : synonyms) {
            String factor = ((Function<String, String>) field(each, "converter")).apply("1");
            text.add(field(each, "name") + (factor.equals("1") ? "" : "*" + factor));
        }
        return text.toString();
    }

    @SuppressWarnings("unchecked")
    private static String validator(Object validator) throws Exception {
        String kind = validator.getClass().getSimpleName().replaceAll("\\$.*", "");
        switch (kind) {
            case "Range":
                return (kind + " " + field(validator, "min") + " " + field(validator, "max")).replace(" null", "");
            case "ValidString":
                return kind + " " + String.join(" ", (List<String>) field(validator, "validStrings"));
            case "CaseInsensitiveValidString":
                return kind + " " + String.join(" ", new TreeSet<>((Collection<String>) field(validator, "validStrings")));
            case "ValidList":
                return validator(field(validator, "validString")).replace("ValidString", kind).trim();
            case "CompositeValidator":
                StringJoiner all = new StringJoiner("; ");
                for (Object each : (List<?>) field(validator, "validators")) {
                    all.add(validator(each));
                }
                return all.toString();
            case "LambdaValidator":
            case "":
                return validator.toString();
            default:
                return kind;
        }
    }

    private static Object field(Object owner, String name) throws Exception {
        Field field = owner.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field.get(owner);
    }

    /** Returns a constant or a method's result from the first class or Scala object that has it, or else null. */
    private static Object member(String name, String... classes) throws Exception {
        for (String each : classes) {
            try {
                Class<?> owner = Class.forName(each);
                if (name.equals(name.toUpperCase())) {
                    Field constant = owner.getDeclaredField(name);
                    constant.setAccessible(true);
                    return constant.get(null);
                }
                Method method = owner.getDeclaredMethod(name);
                method.setAccessible(true);
                return method.invoke(each.endsWith("$") ? owner.getField("MODULE$").get(null) : null);
            } catch (ClassNotFoundException | NoSuchMethodException elsewhereInThisRelease) {
                continue;
            }
        }
        return null;
    }
}
