"""Plans a GitOps commit: what Flux and Argo CD would make of it. ``model`` explains the parts."""
