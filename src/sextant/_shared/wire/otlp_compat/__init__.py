"""Brings OTLP requests of old or careless senders into today's form, for the collector and the metrics server.

``schemas`` derives variants of OTLP's message types, ``upgrade`` rewrites a decoded request, and ``conform`` decides
whether a request needs that. Everything after the receivers can rely on the result: it has no former fields, no
field of another type than its number stands for, and no ID that is zero or has a wrong length.
"""
