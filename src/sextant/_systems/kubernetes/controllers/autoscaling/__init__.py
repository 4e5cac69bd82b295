"""Autoscaling: the resource metrics API and HorizontalPodAutoscalers.

Upstream counterparts: metrics-server, podautoscaler.
"""
