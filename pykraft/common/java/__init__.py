"""Java's rules for texts, numbers, encodings, addresses and ZooKeeper's paths.

Python's functions of the same names accept other inputs, so code that must agree with Kafka uses these instead.
`tests/with_kafka/oracle/test_java_rules.py` compares each with Java on generated values.
"""
