"""Generates the message classes and parts of the manual, without a JVM.

`__main__` lists the generators, and `tools/generate` runs them.
"""
