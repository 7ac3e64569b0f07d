<?xml version="1.0" encoding="utf-8"?>
<testsuites name="pykraft conformance controller" tests="2" failures="1" errors="0" skipped="0" time="0.187">
  <testsuite name="C-REG BrokerRegistration" tests="1" failures="0" errors="0" skipped="0" time="0.033">
    <testcase classname="pykraft.conformance.C-REG" name="C-REG-01 a new broker gets an epoch above all earlier ones" time="0.033" />
  </testsuite>
  <testsuite name="C-PID producer ids" tests="1" failures="1" errors="0" skipped="0" time="0.154">
    <testcase classname="pykraft.conformance.C-PID" name="C-PID-01 every block of producer ids comes after the last one" time="0.154">
      <failure type="MUST" message="errorCode -1 UNKNOWN_SERVER_ERROR instead of errorCode 0 NONE">expected errorCode 0 NONE
got errorCode -1 UNKNOWN_SERVER_ERROR
ProducerIdControlManager.generateNextProducerId (Kafka)
  0.004 s   1 → BrokerRegistration v4 {"brokerId":1904258814,"clusterId":"yO7J6aJrSxmVN0idP8d4hw","incarnationId":"RYXeoSFOSyiimE6uRXoaAQ","listeners":[{"name":"PLAINTEXT","host":"127.0.0.1","port":9,"securityProtocol":0}],"features":[{"name":"metadata.version","minSupportedVersion":1,"maxSupportedVersion":21},{"name":"kraft.version","m…
  0.013 s   1 ← answer to BrokerRegistration {"throttleTimeMs":0,"errorCode":0,"brokerEpoch":13}
  0.013 s   1 → BrokerHeartbeat v1 {"brokerId":1904258814,"brokerEpoch":13,"currentMetadataOffset":9223372036854775807,"wantFence":false,"wantShutDown":false}
  0.031 s   1 ← answer to BrokerHeartbeat {"throttleTimeMs":0,"errorCode":0,"isCaughtUp":true,"isFenced":false,"shouldShutDown":false}
  0.032 s   1 → AllocateProducerIds v0 {"brokerId":1904258814,"brokerEpoch":13}
  0.044 s   1 ← answer to AllocateProducerIds {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.045 s   1 → AllocateProducerIds v0 {"brokerId":1904258814,"brokerEpoch":13}
  0.053 s   1 ← answer to AllocateProducerIds {"throttleTimeMs":0,"errorCode":-1,"producerIdStart":0,"producerIdLen":0}
  0.073 s   2 → BrokerHeartbeat v1 {"brokerId":335205480,"brokerEpoch":1,"currentMetadataOffset":0,"wantFence":false,"wantShutDown":false}
  0.082 s   2 ← answer to BrokerHeartbeat {"throttleTimeMs":0,"errorCode":77,"isCaughtUp":false,"isFenced":true,"shouldShutDown":false}
  0.135 s   2 → UnregisterBroker v0 {"brokerId":1904258814}
  0.153 s   2 ← answer to UnregisterBroker {"throttleTimeMs":0,"errorCode":0,"errorMessage":null}</failure>
    </testcase>
  </testsuite>
</testsuites>
