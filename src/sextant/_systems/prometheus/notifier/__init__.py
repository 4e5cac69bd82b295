"""The notifier: sends alerts to Alertmanagers through API v2.

Upstream counterpart: Prometheus' ``notifier``. The rule manager decides when alerts are resent and when they expire.
"""
