"""The ``host_metrics`` receiver, which scrapes metrics of the host machine."""
