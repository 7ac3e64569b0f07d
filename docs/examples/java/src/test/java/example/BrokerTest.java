package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class BrokerTest {
    @Test
    void retriesItsRegistration(@TempDir Path data) throws Exception {
        try (var pykraft = new Pykraft(data)) {
            pykraft.post("/on", Map.of("api", "BrokerRegistration", "error", "REQUEST_TIMED_OUT", "times", 2));

            try (var _ = new Broker(pykraft.clusterId(), pykraft.brokerProperties(7))) {
                pykraft.get("/brokers?id=7&wait_s=30");
            }

            var rejected = pykraft.get("/requests?api=BrokerRegistration&broker=7&error=REQUEST_TIMED_OUT");
            assertEquals(2, rejected.getAsJsonArray().size(), "rejected registrations");
        }
    }

    @Test
    void findsTheNextLeader(@TempDir Path data) throws Exception {
        try (var pykraft = new Pykraft(data, "--controllers", "3")) {
            int before = leaderEpoch(pykraft);
            pykraft.post("/kill_leader", Map.of());

            try (var _ = new Broker(pykraft.clusterId(), pykraft.brokerProperties(7))) {
                pykraft.get("/brokers?id=7&wait_s=30");
            }

            assertEquals(1, pykraft.get("/controllers?running=false").getAsJsonArray().size(), "dead controllers");
            assertTrue(leaderEpoch(pykraft) > before, "a later leader epoch");
        }
    }

    private static int leaderEpoch(Pykraft pykraft) throws Exception {
        return pykraft.get("/leader?wait_s=30").getAsJsonObject().get("epoch").getAsInt();
    }
}
