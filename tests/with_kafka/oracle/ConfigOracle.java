import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.*;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.raft.QuorumConfig;

/**
 * Reads each file that stdin names as a Kafka node does, and prints one JSON line for it: the properties, and either the
 * effective values or the reason for rejecting them. The arguments are the keys to print. Without arguments, a file
 * of any mode gets its mode or is rejected, and a first line has Kafka's keys and those that are defaults of topics.
 */
public class ConfigOracle {
    public static void main(String[] keys) throws Exception {
        var json = new ObjectMapper().configure(JsonGenerator.Feature.ESCAPE_NON_ASCII, true);
        var paths = new BufferedReader(new InputStreamReader(System.in));
        if (keys.length == 0) {
            var all = KafkaConfig.configDef().names();
            var defaults = Class.forName("org.apache.kafka.server.config.ServerTopicConfigSynonyms")
                .getField("ALL_TOPIC_CONFIG_SYNONYMS").get(null);
            var names = new HashSet<Object>();
            for (Object synonyms : map(defaults).values()) {
                for (Object synonym : list(synonyms)) names.add(call(synonym, "name"));
            }
            System.out.println("result " + json.writeValueAsString(Map.of("keys", all, "topic defaults", names)));
        }
        for (String path; (path = paths.readLine()) != null; ) {
            var result = new HashMap<String, Object>();
            try {
                Properties properties = Utils.loadProps(path);
                result.put("properties", new HashMap<>(properties));
                if (keys.length == 0) {
                    result.put("mode", mode(KafkaConfig.fromProps(properties, false)));
                } else if (properties.containsKey("process.roles")) {
                    result.put("values", values(KafkaConfig.fromProps(properties, false), keys));
                }
            } catch (RuntimeException rejected) {
                result.put("rejected", rejected.toString());
            }
            System.out.println("result " + json.writeValueAsString(result));
        }
    }

    /** Kafka.buildServer chooses the server by requiresZookeeper. Of KRaft's servers, only a controller migrates. */
    static String mode(KafkaConfig config) throws Exception {
        boolean isMigrating = (Boolean) call(config, "migrationEnabled");
        if ((Boolean) call(config, "requiresZookeeper")) return isMigrating ? "MIGRATION" : "ZOOKEEPER";
        return isMigrating && config.getList("process.roles").contains("controller") ? "MIGRATION" : "KRAFT";
    }

    static Map<String, Object> values(KafkaConfig config, String[] keys) throws Exception {
        var found = new HashMap<String, Object>();
        var names = list(config.controllerListenerNames());
        var all = config.values();
        var prefixed = config.valuesWithPrefixOverride(new ListenerName((String) names.get(0)).configPrefix());
        for (String key : keys) {
            boolean ofListener = key.startsWith("ssl.") || key.startsWith("sasl.");
            found.put(key, plain(ofListener ? prefixed.getOrDefault("plain." + key, prefixed.get(key)) : all.get(key)));
        }
        found.put("controller.listener.names", names);
        found.put("metadata.log.dir", config.metadataLogDir());
        found.put("inter.broker.listener.name", config.interBrokerListenerName().value());
        var protocols = new HashMap<String, String>();
        map(config.effectiveListenerSecurityProtocolMap())
            .forEach((name, protocol) -> protocols.put(((ListenerName) name).value(), protocol.toString()));
        found.put("listener.security.protocol.map", protocols);
        found.put("listeners", endpoints(config.listeners()));
        found.put("advertised.listeners", endpoints(config.effectiveAdvertisedControllerListeners()));
        found.put("max.connections.per.ip.overrides", map(config.maxConnectionsPerIpOverrides()));
        var voters = new HashMap<Integer, Object>();
        for (String voter : config.getList("controller.quorum.voters")) {
            String address = voter.split("@")[1];  // Not parseVoterConnections, which looks the host up.
            int id = Integer.parseInt(voter.split("@")[0]);
            voters.put(id, List.of(Utils.getHost(address), Utils.getPort(address)));
        }
        found.put("controller.quorum.voters", voters);
        var servers = new ArrayList<Object>();
        for (var server : QuorumConfig.parseBootstrapServers(config.getList("controller.quorum.bootstrap.servers"))) {
            servers.add(List.of(server.getHostString(), server.getPort()));
        }
        found.put("controller.quorum.bootstrap.servers", servers);
        if (all.containsKey("zookeeper.connect")) {
            found.put("zookeeper.connection.timeout.ms", call(config, "zkConnectionTimeoutMs"));
            found.put("delegation.token.secret.key", plain(call(config, "delegationTokenSecretKey")));
        }
        return found;
    }

    static Map<String, Object> endpoints(Object endpoints) throws Exception {
        var found = new HashMap<String, Object>();
        for (Object endpoint : list(endpoints)) {
            Object name = endpoint.getClass().getName().startsWith("kafka.")
                ? call(call(endpoint, "listenerName"), "value") : call(endpoint, "listener");
            found.put((String) name, List.of(Objects.toString(call(endpoint, "host"), ""), call(endpoint, "port")));
        }
        return found;
    }

    // The releases differ in their methods, and in whether those return collections of Scala or of Java.

    static Object call(Object target, String method) throws Exception {
        return target.getClass().getMethod(method).invoke(target);
    }

    static List<?> list(Object value) {
        return value instanceof scala.collection.Seq<?> seq ? scala.jdk.javaapi.CollectionConverters.asJava(seq) : (List<?>) value;
    }

    static Map<?, ?> map(Object value) {
        return value instanceof scala.collection.Map<?, ?> map ? scala.jdk.javaapi.CollectionConverters.asJava(map) : (Map<?, ?>) value;
    }

    static Object plain(Object value) {
        return value instanceof Password password ? password.value() : value;
    }
}
