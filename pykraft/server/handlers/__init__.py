"""The controller's API handlers. Each module registers itself, and documents its versions, behaviour and limits."""
