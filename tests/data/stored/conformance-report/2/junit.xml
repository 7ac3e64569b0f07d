<?xml version="1.0" encoding="utf-8"?>
<testsuites name="pykraft conformance controller" tests="2" failures="1" errors="0" skipped="0" time="0.034">
  <testsuite name="C-REG BrokerRegistration" tests="1" failures="0" errors="0" skipped="0" time="0.023">
    <testcase classname="pykraft.conformance.C-REG" name="C-REG-01 a new broker gets a BrokerEpoch above all earlier ones of its id" time="0.023" />
  </testsuite>
  <testsuite name="C-PID AllocateProducerIds" tests="1" failures="1" errors="0" skipped="0" time="0.011">
    <testcase classname="pykraft.conformance.C-PID" name="C-PID-01 each block of producer ids starts after the previous block" time="0.011">
      <failure type="MUST" message="AllocateProducerIdsResponse.errorCode: expected 0 NONE, got -1 UNKNOWN_SERVER_ERROR">field                                  expected  actual
AllocateProducerIdsResponse.errorCode  0 NONE    -1 UNKNOWN_SERVER_ERROR
source: ProducerIdControlManager.generateNextProducerId (Kafka)
  0.001 s   2 → BrokerRegistration v4 {"brokerId":1066046817,"clusterId":"yiKdfjEEQai-UjAzyqSG4g","incarnationId":"HIrJXnJKRxeYzP0AgDhHtQ","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","m…
  0.001 s   1 → BrokerRegistration v4 {"brokerId":1167739381,"clusterId":"yiKdfjEEQai-UjAzyqSG4g","incarnationId":"esZrYNLyQWeBJ8V01a08cg","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","m…
  0.002 s   2 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":29}
  0.002 s   1 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":28}
  0.002 s   1 → BrokerHeartbeat v1 {"brokerId":1066046817,"brokerEpoch":29,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.002 s   2 → BrokerHeartbeat v1 {"brokerId":1167739381,"brokerEpoch":28,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.004 s   2 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.004 s   1 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.004 s   1 → AllocateProducerIds v0 {"brokerId":1066046817,"brokerEpoch":29}
  0.005 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.006 s   1 → AllocateProducerIds v0 {"brokerId":1066046817,"brokerEpoch":29}
  0.006 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.006 s   1 → AllocateProducerIds v0 {"brokerId":1167739381,"brokerEpoch":28}
  0.006 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.006 s   1 → AllocateProducerIds v0 {"brokerId":1066046817,"brokerEpoch":29}
  0.007 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.009 s   1 → UnregisterBroker v0 {"brokerId":1066046817}
  0.009 s   2 → UnregisterBroker v0 {"brokerId":1167739381}
  0.010 s   2 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}
  0.010 s   1 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}</failure>
    </testcase>
  </testsuite>
</testsuites>
