"""Custom resources: validates, establishes and serves CustomResourceDefinitions like built-in kinds.

An accepted CRD is served well within a second, and again after a restart. Deleting it deletes its objects. Upstream
counterpart: apiextensions-apiserver.
"""
