"""Pod Security admission: the levels baseline and restricted, chosen by a namespace's labels.

Upstream counterpart: k8s.io/pod-security-admission, whose messages these are.
"""
