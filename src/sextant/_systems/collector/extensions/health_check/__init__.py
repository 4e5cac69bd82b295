"""The ``health_check`` extension, which tells load balancers and probes whether the collector is ready."""
