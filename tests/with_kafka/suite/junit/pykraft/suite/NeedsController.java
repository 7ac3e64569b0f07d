package pykraft.suite;

import org.junit.jupiter.api.Assumptions;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** Counts a test as left out if it has passed without a controller, because it then says nothing about pykraft. */
public final class NeedsController implements BeforeEachCallback, AfterEachCallback, AfterAllCallback {
    private static final boolean TESTS_PYKRAFT = NeedsController.class.getResource("PykraftProcess.class") != null;

    /** Whether a controller was created since the previous test ended. */
    static volatile boolean hasController;

    /** Whether the class has created a controller for all its tests, in a method with BeforeAll. */
    private boolean isShared;

    @Override
    public void beforeEach(ExtensionContext context) {
        isShared |= hasController;
    }

    @Override
    public void afterAll(ExtensionContext context) {
        isShared = false;
        hasController = false;
    }

    @Override
    public void afterEach(ExtensionContext context) {
        boolean counts = hasController || isShared || !TESTS_PYKRAFT || context.getExecutionException().isPresent();
        hasController = false;
        Assumptions.assumeTrue(counts, "it starts no KRaft controller");
    }
}
