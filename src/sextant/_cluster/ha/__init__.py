"""High availability: control planes that each run a member of one etcd cluster, as in kubeadm's stacked topology."""
