"""What Argo CD makes of Applications and ApplicationSets. Upstream counterpart: argoproj/argo-cd, version 3."""
