"""The APIs that the in-memory broker serves to clients, one module each.

`registry.handler` imports a module at the first request for its API.
"""
