"""Generates episodes: sequences of requests as clients send them, with a mistake at times.

The project's own comparison with Kafka extends these classes with the requests that only its own clusters may get.
"""
