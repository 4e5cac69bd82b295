"""Reads the container logs that a CRI runtime writes, for the kubelet, the Docker engine and the Collector.

Upstream counterpart: k8s.io/cri-client/pkg/logs. The writer is ``runtime.monitor.log``.
"""
