<?xml version="1.0" encoding="utf-8"?>
<testsuites name="pykraft conformance controller" tests="2" failures="1" errors="0" skipped="0" time="3.763">
  <testsuite name="C-REG BrokerRegistration" tests="1" failures="0" errors="0" skipped="0" time="2.702">
    <testcase classname="pykraft.conformance.C-REG" name="C-REG-01 a new broker gets a BrokerEpoch above all earlier ones of its id" time="2.702" />
  </testsuite>
  <testsuite name="C-PID AllocateProducerIds" tests="1" failures="1" errors="0" skipped="0" time="1.061">
    <testcase classname="pykraft.conformance.C-PID" name="C-PID-01 each block of producer ids starts after the previous block" time="1.061">
      <failure type="MUST" message="AllocateProducerIdsResponse.errorCode: expected 0 NONE, got -1 UNKNOWN_SERVER_ERROR">field                                  expected  actual
AllocateProducerIdsResponse.errorCode  0 NONE    -1 UNKNOWN_SERVER_ERROR
source: ProducerIdControlManager.generateNextProducerId (Kafka)
  0.080 s   2 → BrokerRegistration v4 {"brokerId":407503873,"clusterId":"8gEuZUjKSzeEPxPB5pXWEA","incarnationId":"cIdzpqa-S4-dba5OYBq8aA","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","mi…
  0.081 s   1 → BrokerRegistration v4 {"brokerId":601551009,"clusterId":"8gEuZUjKSzeEPxPB5pXWEA","incarnationId":"HrzOchCBSf6WiKiUfUmj5A","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","mi…
  0.207 s   2 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":40}
  0.208 s   1 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":39}
  0.210 s   1 → BrokerHeartbeat v1 {"brokerId":601551009,"brokerEpoch":39,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.216 s   2 → BrokerHeartbeat v1 {"brokerId":407503873,"brokerEpoch":40,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.481 s   2 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.481 s   1 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.495 s   1 → AllocateProducerIds v0 {"brokerId":407503873,"brokerEpoch":40}
  0.612 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.613 s   1 → AllocateProducerIds v0 {"brokerId":407503873,"brokerEpoch":40}
  0.663 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.665 s   1 → AllocateProducerIds v0 {"brokerId":601551009,"brokerEpoch":39}
  0.750 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.751 s   1 → AllocateProducerIds v0 {"brokerId":407503873,"brokerEpoch":40}
  0.755 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.954 s   2 → UnregisterBroker v0 {"brokerId":601551009}
  0.974 s   1 → UnregisterBroker v0 {"brokerId":407503873}
  1.020 s   2 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}
  1.057 s   1 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}</failure>
    </testcase>
  </testsuite>
</testsuites>
