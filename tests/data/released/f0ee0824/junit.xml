<?xml version="1.0" encoding="utf-8"?>
<testsuites name="pykraft conformance controller" tests="2" failures="1" errors="0" skipped="0" time="0.219">
  <testsuite name="C-REG BrokerRegistration" tests="1" failures="0" errors="0" skipped="0" time="0.157">
    <testcase classname="pykraft.conformance.C-REG" name="C-REG-01 a new broker gets a BrokerEpoch above all earlier ones of its id" time="0.157" />
  </testsuite>
  <testsuite name="C-PID AllocateProducerIds" tests="1" failures="1" errors="0" skipped="0" time="0.062">
    <testcase classname="pykraft.conformance.C-PID" name="C-PID-01 each block of producer ids starts after the previous block" time="0.062">
      <failure type="MUST" message="AllocateProducerIdsResponse.errorCode: expected 0 NONE, got -1 UNKNOWN_SERVER_ERROR">field                                  expected  actual
AllocateProducerIdsResponse.errorCode  0 NONE    -1 UNKNOWN_SERVER_ERROR
source: ProducerIdControlManager.generateNextProducerId (Kafka)
  0.007 s   1 → BrokerRegistration v4 {"brokerId":273443083,"clusterId":"riHH70i2QguVVr6yEyPDxg","incarnationId":"wA5FAPwtRl6ldzNuNvOEsA","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","mi…
  0.013 s   2 → BrokerRegistration v4 {"brokerId":1234884817,"clusterId":"riHH70i2QguVVr6yEyPDxg","incarnationId":"nGV9BytdQvCcOA259Q401g","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","m…
  0.019 s   1 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":29}
  0.020 s   2 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":30}
  0.020 s   2 → BrokerHeartbeat v1 {"brokerId":273443083,"brokerEpoch":29,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.020 s   1 → BrokerHeartbeat v1 {"brokerId":1234884817,"brokerEpoch":30,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.026 s   2 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.026 s   1 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.029 s   1 → AllocateProducerIds v0 {"brokerId":273443083,"brokerEpoch":29}
  0.034 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.034 s   1 → AllocateProducerIds v0 {"brokerId":273443083,"brokerEpoch":29}
  0.037 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.037 s   1 → AllocateProducerIds v0 {"brokerId":1234884817,"brokerEpoch":30}
  0.038 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.038 s   1 → AllocateProducerIds v0 {"brokerId":273443083,"brokerEpoch":29}
  0.040 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.052 s   2 → UnregisterBroker v0 {"brokerId":1234884817}
  0.055 s   1 → UnregisterBroker v0 {"brokerId":273443083}
  0.057 s   2 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}
  0.060 s   1 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}</failure>
    </testcase>
  </testsuite>
</testsuites>
