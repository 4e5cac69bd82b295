"""What a pod's spec means on this node, as pure functions: admission, the next actions, CRI configs, status."""
