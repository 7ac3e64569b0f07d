package pykraft.suite;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;

/** Skips the tests, and the variants of parameterized tests, that are named in the file `pykraft.left.out`. */
public final class LeftOut implements ExecutionCondition {
    private static final String RUNS = "runs";

    private record Rule(Pattern name, String reason) { }

    private final List<Rule> rules = new ArrayList<>();

    public LeftOut() throws IOException {
        for (String line : Files.readAllLines(Path.of(System.getProperty("pykraft.left.out")))) {
            String[] parts = line.split(" : ", 2);
            if (!line.startsWith("#") && parts.length == 2) {
                String pattern = "\\Q" + parts[0].strip().replace("*", "\\E.*\\Q") + "\\E";
                rules.add(new Rule(Pattern.compile(pattern), parts[1].strip()));
            }
        }
    }

    /** In releases with ZooKeeper, a test of this harness runs with it unless a parameter says otherwise. */
    private static boolean runsWithZooKeeper(ExtensionContext context) {
        boolean isPlain = context.getTestMethod().map(method -> method.isAnnotationPresent(Test.class)).orElse(false);
        boolean isVariant = context.getUniqueId().contains("[test-template-invocation:");
        boolean lacksKRaft = isVariant && System.getProperty("pykraft.nodes") != null && !context.getDisplayName().contains("quorum=kraft");
        try {
            return (isPlain || lacksKRaft) && Class.forName("kafka.server.QuorumTestHarness").isAssignableFrom(context.getRequiredTestClass())
                && Class.forName("kafka.server.ZooKeeperQuorumImplementation") != null;
        } catch (ClassNotFoundException withoutZooKeeper) {
            return false;
        }
    }

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        if (runsWithZooKeeper(context)) {
            return ConditionEvaluationResult.disabled("there is no KRaft controller in it");
        }
        String name = context.getTestClass().map(Class::getName).orElse("")
            + context.getTestMethod().map(method -> "." + method.getName() + " " + context.getDisplayName()).orElse("");
        return rules.stream().filter(rule -> rule.name().matcher(name).matches()).findFirst()
            .filter(rule -> !rule.reason().equals(RUNS))
            .map(rule -> ConditionEvaluationResult.disabled(rule.reason()))
            .orElse(ConditionEvaluationResult.enabled(null));
    }
}
