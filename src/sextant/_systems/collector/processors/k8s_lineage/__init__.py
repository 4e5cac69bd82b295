"""The ``k8s_lineage`` processor, which joins the spans of the cluster's own components into causal traces."""
