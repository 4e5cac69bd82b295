"""Shared types of the metrics server: columnar samples and the storage interfaces.

PromQL reads through ``storage.Queryable``; rules, remote write and OTLP write through ``keyed.Appendable``. Labels,
matchers and histograms come from ``promlib``.
"""
