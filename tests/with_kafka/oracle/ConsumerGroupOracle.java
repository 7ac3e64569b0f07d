import com.google.re2j.Pattern;
import com.google.re2j.PatternSyntaxException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.coordinator.group.GroupCoordinatorRecordSerde;
import org.apache.kafka.coordinator.group.api.assignor.*;
import org.apache.kafka.coordinator.group.assignor.RangeAssignor;
import org.apache.kafka.coordinator.group.assignor.UniformAssignor;
import org.apache.kafka.coordinator.group.modern.Assignment;
import org.apache.kafka.coordinator.group.modern.GroupSpecImpl;
import org.apache.kafka.coordinator.group.modern.MemberSubscriptionAndAssignmentImpl;

/**
 * Prints a line for each line of stdin, whose fields are separated by tabs:
 *
 * <p>`uniform` or `range`, the sizes of the topics, and members as `id/instance/topics/topic:partition,...`;
 * `match`, a pattern, and names; `record`, and a key and a value in hex.
 */
public class ConsumerGroupOracle {
    public static void main(String[] args) throws Exception {
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            String[] fields = line.split("\t", -1);
            System.out.println("result " + switch (fields[0]) {
                case "match" -> match(fields);
                case "record" -> describe(fields[1], fields[2]);
                default -> assign(fields);
            });
        }
    }

    static String match(String[] fields) {
        try {
            Pattern pattern = Pattern.compile(fields[1]);
            return String.join(",", Arrays.stream(fields).skip(2).filter(pattern::matches).toList());
        } catch (PatternSyntaxException e) {
            return "(invalid)";
        }
    }

    static String describe(String key, String value) {
        var record = new GroupCoordinatorRecordSerde().deserialize(bytes(key), value.isEmpty() ? null : bytes(value));
        return record.key() + " " + (record.value() == null ? null : record.value().message());
    }

    static ByteBuffer bytes(String hex) {
        return ByteBuffer.wrap(HexFormat.of().parseHex(hex));
    }

    static List<String> items(String text) {
        return text.isEmpty() ? List.of() : List.of(text.split(","));
    }

    /** Small ids are in ascending order in a hash table. */
    static Uuid topic(String number) {
        return new Uuid(0, Long.parseLong(number));
    }

    static String assign(String[] fields) {
        Map<String, MemberSubscriptionAndAssignmentImpl> members = new LinkedHashMap<>();
        Map<Uuid, Map<Integer, String>> owners = new HashMap<>();
        Set<Set<Uuid>> subscriptions = new HashSet<>();
        for (String member : Arrays.copyOfRange(fields, 2, fields.length)) {
            String[] parts = member.split("/", -1);
            Set<Uuid> topics = new TreeSet<>(items(parts[2]).stream().map(ConsumerGroupOracle::topic).toList());
            Map<Uuid, Set<Integer>> share = new TreeMap<>();
            for (String partition : items(parts[3])) {
                String[] pair = partition.split(":");
                share.computeIfAbsent(topic(pair[0]), key -> new TreeSet<>()).add(Integer.valueOf(pair[1]));
                owners.computeIfAbsent(topic(pair[0]), key -> new HashMap<>()).put(Integer.valueOf(pair[1]), parts[0]);
            }
            subscriptions.add(topics);
            Optional<String> instance = Optional.of(parts[1]).filter(id -> !id.isEmpty());
            members.put(parts[0],
                new MemberSubscriptionAndAssignmentImpl(Optional.empty(), instance, topics, new Assignment(share)));
        }
        SubscribedTopicDescriber sizes = new SubscribedTopicDescriber() {
            public int numPartitions(Uuid id) {
                return Integer.parseInt(items(fields[1]).get((int) id.getLeastSignificantBits()));
            }

            public Set<String> racksForPartition(Uuid id, int partition) {
                return Set.of();
            }
        };
        var type = subscriptions.size() == 1 ? SubscriptionType.HOMOGENEOUS : SubscriptionType.HETEROGENEOUS;
        PartitionAssignor assignor = fields[0].equals("range") ? new RangeAssignor() : new UniformAssignor();
        List<String> found = new ArrayList<>();
        assignor.assign(new GroupSpecImpl(members, type, owners), sizes).members().forEach((id, share) ->
            share.partitions().forEach((topic, indexes) ->
                indexes.forEach(index -> found.add(id + "=" + topic.getLeastSignificantBits() + ":" + index))));
        Collections.sort(found);
        return String.join(",", found);
    }
}
