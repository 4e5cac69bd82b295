"""What targets expose, read into columns: Prometheus' text format, OpenMetrics, and the delimited protobuf form.

A reader belongs to one target and remembers the last exposition: as long as the same series come in the same order, only numbers are
read. Any bytes are read or refused in time and memory linear in their length. Pure: no I/O, no clock.
Upstream counterpart: Prometheus' ``model/textparse`` and the cache of ``scrape``.
"""
