"""The Kubernetes client: kubeconfig, REST, reflector, informers, work queue, leader election, events.

Upstream counterpart: client-go and controller-runtime.
"""
