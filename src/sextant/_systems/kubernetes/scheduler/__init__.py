"""The scheduler: queue, vectorized scheduling cycle, plug-ins and explanations.

Upstream counterpart: kube-scheduler.
"""
