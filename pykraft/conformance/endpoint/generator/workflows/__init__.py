"""Workflows: scripted request sequences that combine several features, as an application does.

A random sequence rarely reaches a state that takes ten particular requests, such as a zombie that commits offsets in a
transaction. So a workflow is a function that sends such requests in order. It states no expected result: the responses
of pykraft's reference cluster are recorded and then compared with those of the target.
"""
