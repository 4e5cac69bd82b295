"""Encoded OTLP metrics as Prometheus series, for the metrics server's OTLP route and the collector's two exporters.

``walk`` goes through a request's bytes, and caches what it has translated. ``samples`` turns the data points into
columns of samples. What differs between the three users is in their ``rules.Rules``.

All but ``rules``, ``text_page`` and ``value_text`` is meant to be compiled by mypyc, and also runs as it is.
"""
