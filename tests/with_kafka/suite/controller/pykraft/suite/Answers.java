package pykraft.suite;

import java.lang.reflect.Modifier;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import java.util.stream.Stream;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import kafka.server.ControllerMutationQuotaManager;
import kafka.server.KafkaConfig;
import kafka.server.QuotaFactory;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.ApiVersionsRequestData;
import org.apache.kafka.common.message.ApiVersionsResponseData;
import org.apache.kafka.common.message.BrokerRegistrationRequestData;
import org.apache.kafka.common.message.BrokerRegistrationResponseData;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.CreateAclsResponseData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsResponseData;
import org.apache.kafka.common.message.DescribeClientQuotasRequestData;
import org.apache.kafka.common.message.IncrementalAlterConfigsRequestData;
import org.apache.kafka.common.message.IncrementalAlterConfigsResponseData;
import org.apache.kafka.common.metrics.Quota;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.requests.ApiError;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsResponse;
import org.apache.kafka.common.requests.DescribeClientQuotasRequest;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.QuorumController;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.metadata.BrokerRegistrationReply;
import org.apache.kafka.image.publisher.ControllerRegistrationsPublisher;
import org.apache.kafka.metadata.publisher.FeaturesPublisher;
import org.apache.kafka.raft.KafkaRaftClient;
import org.apache.kafka.raft.LeaderAndEpoch;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.raft.ReplicatedLog;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.common.FinalizedFeatures;
import org.apache.kafka.server.common.MetadataVersion;
import org.apache.kafka.snapshot.RawSnapshotReader;
import org.mockito.MockMakers;
import org.mockito.Mockito;

/**
 * Parts of Kafka's controller, as far as tests ask them something that pykraft's port or its log can answer.
 *
 * Every other method throws an UnsupportedOperationException that names it: such a test looks into the Java controller
 * and belongs into left_out.txt.
 */
public final class Answers {
    private static final int POLL_MS = 50;

    private final PykraftProcess process;
    private final MetadataLog log;
    private final KafkaConfig config;

    public Answers(PykraftProcess process, KafkaConfig config) {
        this.process = process;
        this.log = new MetadataLog(process.directory());
        this.config = config;
    }

    /** A part of this type. `methods` has, by name, those that are answered: from their arguments to the result. */
    static <T> T part(Class<T> type, Map<String, Function<Object[], Object>> methods) {
        String maker = Modifier.isFinal(type.getModifiers()) ? MockMakers.INLINE : MockMakers.SUBCLASS;
        return Mockito.mock(type, Mockito.withSettings().stubOnly().mockMaker(maker).defaultAnswer(call -> {
            String name = call.getMethod().getName();
            Function<Object[], Object> method = methods.get(name);
            if (method != null) {
                Object result = method.apply(call.getArguments());
                return call.getMethod().getReturnType() == void.class ? null : result;
            }
            if (name.equals("toString")) {
                return "pykraft's " + type.getSimpleName();
            }
            throw new UnsupportedOperationException("pykraft has no " + type.getSimpleName() + "." + name);
        }));
    }

    public SocketServer socketServer() {
        return part(SocketServer.class, Map.of(
            "boundPort", arguments -> process.port(((ListenerName) arguments[0]).value()),
            "config", arguments -> config));
    }

    public QuotaFactory.QuotaManagers quotaManagers() {
        ControllerMutationQuotaManager mutations = part(ControllerMutationQuotaManager.class, Map.of(
            "quota", arguments -> Quota.upperBound(mutationRate((String) arguments[0]))));
        return part(QuotaFactory.QuotaManagers.class, Map.of("controllerMutation", arguments -> mutations));
    }

    private double mutationRate(String user) {
        var ofUser = new DescribeClientQuotasRequestData.ComponentData()
            .setEntityType(ClientQuotaEntity.USER).setMatchType(DescribeClientQuotasRequest.MATCH_TYPE_EXACT).setMatch(user);
        return log.image().clientQuotas()
            .describe(new DescribeClientQuotasRequestData().setStrict(true).setComponents(List.of(ofUser)))
            .entries().stream().flatMap(entry -> entry.values().stream())
            .filter(value -> value.key().equals("controller_mutation_rate"))
            .findFirst().map(value -> value.value()).orElse((double) Long.MAX_VALUE);
    }

    @SuppressWarnings("rawtypes")
    public KafkaRaftManager raftManager() {
        ReplicatedLog replicated = part(ReplicatedLog.class, Map.of(
            "endOffset", arguments -> new LogOffsetMetadata(log.endOffset()),
            "highWatermark", arguments -> new LogOffsetMetadata(log.endOffset()),
            "latestSnapshotId", arguments -> log.latestSnapshot().map(RawSnapshotReader::snapshotId),
            "latestSnapshot", arguments -> log.latestSnapshot()));
        Map<String, Function<Object[], Object>> methods = new HashMap<>();
        methods.put("replicatedLog", arguments -> replicated);
        methods.put("leaderAndEpoch", arguments -> new LeaderAndEpoch(log.leaderId(), log.epoch()));
        methods.put("shutdown", arguments -> {
            process.stop();
            return done(null);
        });
        KafkaRaftClient client = part(KafkaRaftClient.class, methods);
        methods.put("client", arguments -> client);
        return part(KafkaRaftManager.class, methods);
    }

    public Controller controller() {
        Map<String, Function<Object[], Object>> methods = new HashMap<>();
        methods.put("nodeId", arguments -> process.nodeId());
        methods.put("isActive", arguments -> process.isRunning() && log.leaderId().equals(OptionalInt.of(process.nodeId())));
        methods.put("curClaimEpoch", arguments -> log.epoch());
        methods.put("waitForReadyBrokers", arguments -> waitForReadyBrokers((int) arguments[0]));
        methods.put("findAllTopicIds", arguments -> done(new HashMap<>(log.image().topics().topicNameToIdView())));
        methods.put("findTopicIds", arguments -> done(topicIds((Collection<?>) arguments[1])));
        methods.put("incrementalAlterConfigs", arguments -> done(alterConfigs((Map<?, ?>) arguments[1], (boolean) arguments[2])));
        for (String forwarded : List.of("alterPartition", "createTopics", "electLeaders", "alterPartitionReassignments",
            "listPartitionReassignments", "allocateProducerIds", "updateFeatures", "assignReplicasToDirs")) {
            methods.put(forwarded, arguments -> done(ask((ApiMessage) arguments[1])));
        }
        methods.put("registerBroker", arguments -> done(registerBroker((BrokerRegistrationRequestData) arguments[1])));
        return part(QuorumController.class, methods);
    }

    private BrokerRegistrationReply registerBroker(BrokerRegistrationRequestData broker) {
        var response = (BrokerRegistrationResponseData) ask(broker);
        Errors.forCode(response.errorCode()).maybeThrow();
        return new BrokerRegistrationReply(response.brokerEpoch());
    }

    public FeaturesPublisher featuresPublisher() {
        return part(FeaturesPublisher.class, Map.of("features", arguments -> {
            var response = (ApiVersionsResponseData) ask(
                new ApiVersionsRequestData().setClientSoftwareName("kafka-tests").setClientSoftwareVersion("1"));
            short level = response.finalizedFeatures().find(MetadataVersion.FEATURE_NAME).maxVersionLevel();
            return FinalizedFeatures.fromKRaftVersion(MetadataVersion.fromFeatureLevel(level));
        }));
    }

    public ControllerRegistrationsPublisher registrationsPublisher() {
        return part(ControllerRegistrationsPublisher.class, Map.of(
            "controllers", arguments -> log.image().cluster().controllers()));
    }

    /** What a controller of a release with ZooKeeper has while it migrates: its driver, which knows its state. */
    public Object migrationSupport() {
        try {
            Class<?> driver = Class.forName("org.apache.kafka.metadata.migration.KRaftMigrationDriver");
            Class<?> states = Class.forName("org.apache.kafka.metadata.migration.MigrationDriverState");
            Object answering = part(driver, Map.of("migrationState", arguments -> done(
                Stream.of(states.getEnumConstants()).filter(each -> each.toString().equals(process.migrationState()))
                    .findFirst().orElseThrow())));
            return Class.forName("kafka.server.ControllerMigrationSupport").getConstructors()[0]
                .newInstance(null, answering, null);
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException(error);
        }
    }

    public Authorizer authorizer() {
        return part(Authorizer.class, Map.of(
            "acls", arguments -> acls((AclBindingFilter) arguments[0]),
            "createAcls", arguments -> createAcls((List<?>) arguments[1]),
            "deleteAcls", arguments -> deleteAcls((List<?>) arguments[1])));
    }

    private ApiMessage ask(ApiMessage request) {
        return Connection.ask(process.port(), request);
    }

    private static <T> CompletableFuture<T> done(T value) {
        return CompletableFuture.completedFuture(value);
    }

    /**
     * Completes once so many brokers are unfenced.
     *
     * A migration from ZooKeeper begins when a test waits for it. Kafka's controller looks for brokers ever more rarely, and
     * tests count on its being late: they change ZooKeeper just after the last broker has started.
     */
    private CompletableFuture<Void> waitForReadyBrokers(int count) {
        if (process.isMigrating()) {
            process.holdMigration();
        }
        return new CompletableFuture<Void>() {
            @Override
            public Void get() throws InterruptedException, ExecutionException {
                go();
                return super.get();
            }

            @Override
            public Void get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
                go();
                return super.get(timeout, unit);
            }

            private void go() {
                if (process.isMigrating()) {
                    process.letMigrationGo();
                }
            }
        }.completeAsync(() -> {
            while (log.image().cluster().brokers().values().stream().filter(broker -> !broker.fenced()).count() < count) {
                try {
                    TimeUnit.MILLISECONDS.sleep(POLL_MS);
                } catch (InterruptedException error) {
                    throw new IllegalStateException(error);
                }
            }
            return null;
        });
    }

    private Map<String, ResultOrError<Uuid>> topicIds(Collection<?> names) {
        Map<String, Uuid> known = log.image().topics().topicNameToIdView();
        Map<String, ResultOrError<Uuid>> found = new HashMap<>();
        for (Object name : names) {
            Uuid id = known.get(name);
            found.put((String) name, id != null
                ? new ResultOrError<>(id) : new ResultOrError<>(new ApiError(Errors.UNKNOWN_TOPIC_OR_PARTITION)));
        }
        return found;
    }

    private Map<ConfigResource, ApiError> alterConfigs(Map<?, ?> changes, boolean validateOnly) {
        IncrementalAlterConfigsRequestData request = new IncrementalAlterConfigsRequestData().setValidateOnly(validateOnly);
        changes.forEach((key, value) -> {
            ConfigResource resource = (ConfigResource) key;
            var alter = new IncrementalAlterConfigsRequestData.AlterConfigsResource()
                .setResourceType(resource.type().id()).setResourceName(resource.name());
            ((Map<?, ?>) value).forEach((name, operation) -> {
                Map.Entry<?, ?> entry = (Map.Entry<?, ?>) operation;
                alter.configs().add(new IncrementalAlterConfigsRequestData.AlterableConfig().setName((String) name)
                    .setConfigOperation(((AlterConfigOp.OpType) entry.getKey()).id()).setValue((String) entry.getValue()));
            });
            request.resources().add(alter);
        });
        Map<ConfigResource, ApiError> results = new HashMap<>();
        for (var each : ((IncrementalAlterConfigsResponseData) ask(request)).responses()) {
            results.put(new ConfigResource(ConfigResource.Type.forId(each.resourceType()), each.resourceName()),
                new ApiError(Errors.forCode(each.errorCode()), each.errorMessage()));
        }
        return results;
    }

    private List<AclBinding> acls(AclBindingFilter filter) {
        return log.image().acls().acls().values().stream().map(acl -> acl.toBinding()).filter(filter::matches).toList();
    }

    private List<CompletableFuture<AclCreateResult>> createAcls(List<?> bindings) {
        var creations = bindings.stream().map(binding -> CreateAclsRequest.aclCreation((AclBinding) binding)).toList();
        var response = (CreateAclsResponseData) ask(new CreateAclsRequestData().setCreations(creations));
        return response.results().stream().map(each -> done(each.errorCode() == 0
            ? AclCreateResult.SUCCESS
            : new AclCreateResult(Errors.forCode(each.errorCode()).exception(each.errorMessage())))).toList();
    }

    private List<CompletableFuture<AclDeleteResult>> deleteAcls(List<?> filters) {
        var wanted = filters.stream().map(filter -> DeleteAclsRequest.deleteAclsFilter((AclBindingFilter) filter)).toList();
        var response = (DeleteAclsResponseData) ask(new DeleteAclsRequestData().setFilters(wanted));
        return response.filterResults().stream().map(each -> done(each.errorCode() == 0
            ? new AclDeleteResult(each.matchingAcls().stream()
                .map(acl -> new AclDeleteResult.AclBindingDeleteResult(DeleteAclsResponse.aclBinding(acl))).toList())
            : new AclDeleteResult(Errors.forCode(each.errorCode()).exception(each.errorMessage())))).toList();
    }
}
