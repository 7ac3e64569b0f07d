package rules;

import java.util.Map;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Rejects topics whose name has the prefix in the setting rules.forbidden.prefix. */
public final class Names implements CreateTopicPolicy {
    private String prefix;

    @Override
    public void configure(Map<String, ?> configs) {
        prefix = String.valueOf(configs.get("rules.forbidden.prefix"));
    }

    @Override
    public void validate(RequestMetadata request) {
        if (request.topic().startsWith(prefix)) {
            throw new PolicyViolationException("the prefix " + prefix + " is forbidden");
        }
    }

    @Override
    public void close() {}
}
