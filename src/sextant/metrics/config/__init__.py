"""``prometheus.yml`` as a whole: read strictly, in the original's words, and shown without secrets.

The part that says what is scraped is ``sextant.prometheus``'s. Upstream counterpart: Prometheus' ``config``.
"""
