"""The APIs that the in-memory broker serves to clients, one module each; `registry.registry` imports all of them."""
