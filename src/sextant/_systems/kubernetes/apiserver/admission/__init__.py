"""Admission control: the chain and the built-in plug-ins that mutate or reject writes.

Mutating plug-ins run in order, then validating ones, on every create, update and delete. Authorization and per-kind
validation happen elsewhere. Upstream counterpart: k8s.io/apiserver/pkg/admission and plugin/pkg/admission.
"""
