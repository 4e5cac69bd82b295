"""New nodes for the copy: those of Karpenter, the Cluster Autoscaler and Fargate, and those of an upgrade."""
