"""Tekton's tasks and pipelines as a controller, with signed provenance of the images that they build.

Promises: all state is in the API's objects, so a restart loses nothing; a value cannot bring in another parameter.
Does not: run custom tasks, or need an image of its own.
Upstream counterpart: Tekton Pipelines and Tekton Chains.
"""
