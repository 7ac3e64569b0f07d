package rules;

import java.time.Duration;
import java.util.Map;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.AlterConfigPolicy;

/** Rejects a retention of more than 30 days. */
public final class Retention implements AlterConfigPolicy {
    @Override
    public void configure(Map<String, ?> configs) {}

    @Override
    public void validate(RequestMetadata request) {
        String retention = request.configs().get("retention.ms");
        if (retention != null && Long.parseLong(retention) > Duration.ofDays(30).toMillis()) {
            throw new PolicyViolationException("the retention is longer than 30 days");
        }
    }

    @Override
    public void close() {}
}
