"""Compares anything that speaks the client protocol with pykraft's broker, on generated sequences of requests.

The cluster under test is the *target*, and pykraft's broker is the *reference*. An *episode* is a sequence of requests
that is recorded on the reference and then replayed on the target. A difference that repeats is shrunk to its shortest
sequence and reported as a *cause*. *Fixed cases* are scripted tests of rules that no comparison can check.
"""
