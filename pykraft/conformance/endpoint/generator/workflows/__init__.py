"""Episodes in which several features meet, as they do in an application.

A random episode rarely reaches a state that takes ten particular requests, such as a zombie that commits offsets in a
transaction. So a workflow is a function that sends such requests in order. It states no expected result: as in every
episode, the responses of the reference are recorded and then compared with those of the target.
"""
