"""Tekton Chains: signs the provenance of finished runs and pushes it next to the images that they built."""
