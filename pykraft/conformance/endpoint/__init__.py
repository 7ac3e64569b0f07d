"""Compares anything that speaks the client protocol with pykraft's broker, on generated sequences of requests."""
