"""A controller for Tekton tasks and pipelines, with signed provenance for the images that they build.

All state is in API objects, so a restart loses nothing. Substituted values are never expanded again. Custom tasks are
not supported, and the controller needs no image of its own. Upstream: Tekton Pipelines, Triggers and Chains.
"""
