"""Wire plans: statements, conditions and attribute actions that run on encoded OTLP instead of on decoded messages.

``views`` and ``attributes`` read the bytes lazily and write them back, copying what is untouched. ``nodes``, ``paths``,
``editors``, ``actions`` and ``steps`` are what a plan consists of, and ``compiler`` builds them from OTTL. All but
``compiler``, ``fields`` and ``processor`` are compiled by mypyc.

A plan must give the same result as the processors' code for decoded messages, which is the fallback and the reference.
"""
