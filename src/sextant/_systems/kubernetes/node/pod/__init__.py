"""Pure functions over a pod's spec: admission, sync actions, CRI configs and status."""
