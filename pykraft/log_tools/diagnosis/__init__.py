"""`pykraft log diagnose`: what is wrong with a cluster at one point of its log, since when, why, and what repairs it.

The modules `*_health` follow a replay and remember since when each state holds. The others turn that into problems.
"""
