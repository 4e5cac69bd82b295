"""Machinery shared by all kinds: metadata, selectors, quantities, patches, server-side apply, schemas and Status.

Everything is a pure function over JSON documents. Upstream counterpart: k8s.io/apimachinery and structured-merge-diff.
"""
