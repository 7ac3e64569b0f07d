<?xml version="1.0" encoding="utf-8"?>
<testsuites name="pykraft conformance controller" tests="2" failures="1" errors="0" skipped="0" time="0.100">
  <testsuite name="C-REG BrokerRegistration" tests="1" failures="0" errors="0" skipped="0" time="0.064">
    <testcase classname="pykraft.conformance.C-REG" name="C-REG-01 a new broker gets a BrokerEpoch above all earlier ones of its id" time="0.064" />
  </testsuite>
  <testsuite name="C-PID AllocateProducerIds" tests="1" failures="1" errors="0" skipped="0" time="0.036">
    <testcase classname="pykraft.conformance.C-PID" name="C-PID-01 each block of producer ids starts after the previous block" time="0.036">
      <failure type="MUST" message="AllocateProducerIdsResponse.errorCode: expected 0 NONE, got -1 UNKNOWN_SERVER_ERROR">field                                  expected  actual
AllocateProducerIdsResponse.errorCode  0 NONE    -1 UNKNOWN_SERVER_ERROR
source: ProducerIdControlManager.generateNextProducerId (Kafka)
  0.001 s   1 → BrokerRegistration v4 {"brokerId":1251276951,"clusterId":"pcI_MZyAQFOQDJSF1GMAvA","incarnationId":"yZNxF3lsTYyAgY6l1iWR3Q","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","m…
  0.001 s   2 → BrokerRegistration v4 {"brokerId":1566219377,"clusterId":"pcI_MZyAQFOQDJSF1GMAvA","incarnationId":"_4JCkCi4QIaVMPEflj5HvQ","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","m…
  0.010 s   1 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":28}
  0.010 s   2 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":29}
  0.010 s   2 → BrokerHeartbeat v1 {"brokerId":1566219377,"brokerEpoch":29,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.011 s   1 → BrokerHeartbeat v1 {"brokerId":1251276951,"brokerEpoch":28,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.014 s   2 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.016 s   1 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.017 s   1 → AllocateProducerIds v0 {"brokerId":1251276951,"brokerEpoch":28}
  0.019 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.020 s   1 → AllocateProducerIds v0 {"brokerId":1251276951,"brokerEpoch":28}
  0.021 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.021 s   1 → AllocateProducerIds v0 {"brokerId":1566219377,"brokerEpoch":29}
  0.022 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.022 s   1 → AllocateProducerIds v0 {"brokerId":1251276951,"brokerEpoch":28}
  0.022 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.031 s   1 → UnregisterBroker v0 {"brokerId":1566219377}
  0.032 s   2 → UnregisterBroker v0 {"brokerId":1251276951}
  0.035 s   1 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}
  0.036 s   2 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}</failure>
    </testcase>
  </testsuite>
</testsuites>
