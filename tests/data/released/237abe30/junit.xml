<?xml version="1.0" encoding="utf-8"?>
<testsuites name="pykraft conformance controller" tests="2" failures="1" errors="0" skipped="0" time="0.085">
  <testsuite name="C-REG BrokerRegistration" tests="1" failures="0" errors="0" skipped="0" time="0.044">
    <testcase classname="pykraft.conformance.C-REG" name="C-REG-01 a new broker gets a BrokerEpoch above all earlier ones" time="0.044" />
  </testsuite>
  <testsuite name="C-PID AllocateProducerIds" tests="1" failures="1" errors="0" skipped="0" time="0.041">
    <testcase classname="pykraft.conformance.C-PID" name="C-PID-01 each block of producer ids starts after the previous block" time="0.041">
      <failure type="MUST" message="AllocateProducerIdsResponse.errorCode: expected 0 NONE, got -1 UNKNOWN_SERVER_ERROR">field                                  expected  actual
AllocateProducerIdsResponse.errorCode  0 NONE    -1 UNKNOWN_SERVER_ERROR
source: ProducerIdControlManager.generateNextProducerId (Kafka)
  0.002 s   1 → BrokerRegistration v4 {"brokerId":1268839229,"clusterId":"kf_vWSfvSKiwDhrP3-_i_w","incarnationId":"m2UBkIwDQ8eYMh3nDdOd0w","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","m…
  0.007 s   1 ← BrokerRegistration response {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":12}
  0.007 s   1 → BrokerHeartbeat v1 {"brokerId":1268839229,"brokerEpoch":12,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.015 s   1 ← BrokerHeartbeat response {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.016 s   1 → AllocateProducerIds v0 {"brokerId":1268839229,"brokerEpoch":12}
  0.021 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.022 s   1 → AllocateProducerIds v0 {"brokerId":1268839229,"brokerEpoch":12}
  0.024 s   1 ← AllocateProducerIds response {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.037 s   1 → UnregisterBroker v0 {"brokerId":1268839229}
  0.041 s   1 ← UnregisterBroker response {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}</failure>
    </testcase>
  </testsuite>
</testsuites>
