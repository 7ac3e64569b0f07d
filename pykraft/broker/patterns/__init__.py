"""The regular expressions in clients' requests. As in Kafka, they have the syntax of RE2/J and match in linear time."""
