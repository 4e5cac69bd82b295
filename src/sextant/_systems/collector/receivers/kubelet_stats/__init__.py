"""The ``kubelet_stats`` receiver, which scrapes resource usage from the kubelet's summary API."""
