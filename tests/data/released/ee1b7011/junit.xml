<?xml version="1.0" encoding="utf-8"?>
<testsuites name="pykraft conformance controller" tests="2" failures="1" errors="0" skipped="0" time="0.267">
  <testsuite name="C-REG BrokerRegistration" tests="1" failures="0" errors="0" skipped="0" time="0.165">
    <testcase classname="pykraft.conformance.C-REG" name="C-REG-01 a new broker gets a BrokerEpoch above all earlier ones of its id" time="0.165" />
  </testsuite>
  <testsuite name="C-PID AllocateProducerIds" tests="1" failures="1" errors="0" skipped="0" time="0.102">
    <testcase classname="pykraft.conformance.C-PID" name="C-PID-01 each block of producer ids starts after the previous block" time="0.102">
      <failure type="MUST" message="AllocateProducerIdsResponse.errorCode: expected 0 NONE, got -1 UNKNOWN_SERVER_ERROR">field                                  expected  actual
AllocateProducerIdsResponse.errorCode  0 NONE    -1 UNKNOWN_SERVER_ERROR
source: ProducerIdControlManager.generateNextProducerId (Kafka)
  0.010 s   1 → BrokerRegistration v4 {"brokerId":944887902,"clusterId":"iLbKVjS0QDG15VzqmUk8MQ","incarnationId":"bs_R3NDYQgicnkTJErf2Mw","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","mi…
  0.018 s   2 → BrokerRegistration v4 {"brokerId":209332005,"clusterId":"iLbKVjS0QDG15VzqmUk8MQ","incarnationId":"PtNI9q7lSISnRrAt3AYZEw","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","mi…
  0.018 s   1 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":30}
  0.021 s   2 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":31}
  0.022 s   1 → BrokerHeartbeat v1 {"brokerId":209332005,"brokerEpoch":31,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.030 s   2 → BrokerHeartbeat v1 {"brokerId":944887902,"brokerEpoch":30,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.042 s   1 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.043 s   2 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.046 s   2 → AllocateProducerIds v0 {"brokerId":209332005,"brokerEpoch":31}
  0.059 s   2 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.059 s   2 → AllocateProducerIds v0 {"brokerId":209332005,"brokerEpoch":31}
  0.062 s   2 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.063 s   2 → AllocateProducerIds v0 {"brokerId":944887902,"brokerEpoch":30}
  0.065 s   2 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.065 s   2 → AllocateProducerIds v0 {"brokerId":209332005,"brokerEpoch":31}
  0.068 s   2 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.095 s   2 → UnregisterBroker v0 {"brokerId":944887902}
  0.095 s   1 → UnregisterBroker v0 {"brokerId":209332005}
  0.099 s   1 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}
  0.100 s   2 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}</failure>
    </testcase>
  </testsuite>
</testsuites>
