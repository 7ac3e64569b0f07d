"""A user's tests for the second release of 0.1.0. Never edit this file."""


def test_a_rejected_broker_registers_again(kraft_controller, simulated_brokers):
    rule = kraft_controller.on("BrokerRegistration", error="NOT_CONTROLLER")
    simulated_brokers(1)
    rule.wait(60)
    assert len(kraft_controller.requests("BrokerRegistration")) >= 2
    assert kraft_controller.read(lambda image: len(image.brokers)) == 1


def test_a_held_heartbeat_is_released(kraft_controller, simulated_brokers):
    simulated_brokers(1)
    rule = kraft_controller.on("BrokerHeartbeat", hold=True)
    rule.wait(60)
    rule.release()
    assert [request.api for request in rule.requests] == ["BrokerHeartbeat"]
