"""Generates histories: random sequences of controller requests, each of which is built from the current metadata.

The generator judges nothing. The conformance suite sends its requests over the network, and pykraft's own tests give
them to Kafka's controller classes.

Read `history` first. A history plays one of the `openings`, and then the random `steps`. The other modules build the
requests of some APIs each: a function whose name begins with `any_` makes its own choices, and the others are told
what to send. Small numbers and repeated list items in these functions are only sizes and weights.

All choices come from one seeded generator, so an added or reordered choice changes every later request of that seed.
No choice may depend on an id or a placement that is random in the target, or a repetition would take other steps.
"""
