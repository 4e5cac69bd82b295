"""Pod volumes: set up before the containers start, refreshed while they run, and removed afterwards.

Supports emptyDir, hostPath, configMap, secret, downwardAPI and projected volumes (with bound service account tokens),
and claims bound to local or CSI volumes, in the kubelet's layout.
Volumes that the node provisions are directories in its data directory.
Promises: configMap, secret and projected volumes are updated atomically; removal never follows a symbolic link out of
the pod's directory.
"""
