"""Encodes and decodes messages with code compiled for each version. A slower second pass explains errors."""
