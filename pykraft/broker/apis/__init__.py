"""The APIs that the fake broker serves to clients, one module each; `registry.registry` imports all of them."""
