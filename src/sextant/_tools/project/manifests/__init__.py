"""A project's Kubernetes objects: rendered, generated and ordered, before any cluster sees them."""
