"""Arithmetic on the data points of encoded OTLP metrics, for every processor that computes with them.

A wire plan walks a payload down to its metrics. A metric that a processor selects is read into a ``metric.Metric``
with a ``points.Point`` for each data point, changed, and written back to its view. Attributes and exemplars stay bytes.
Processors with state keep one point of each stream in a ``table.StreamTable``.

mypyc compiles all modules but ``processor`` and ``ottl``, which connect them to pipelines and to OTTL.
"""
