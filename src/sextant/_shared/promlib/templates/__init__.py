"""Go's ``text/template`` with the functions of Prometheus, for the metrics server, the collector and the tools."""
