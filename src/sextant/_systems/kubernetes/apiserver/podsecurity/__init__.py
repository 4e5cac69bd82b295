"""Pod Security admission: enforces the baseline and restricted levels selected by namespace labels.

Upstream counterpart: k8s.io/pod-security-admission, whose messages are used.
"""
