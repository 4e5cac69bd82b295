"""The processor ``k8s_lineage``: the cluster's own spans, joined into traces."""
