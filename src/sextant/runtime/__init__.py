"""The container runtime: images, snapshots, runc, the pod monitor, the pod network, the CRI boundary.

Promises: no layer is mounted before its digest is verified; a container outlives this process, and its log and
exit status are kept while nobody looks; stop and remove may be repeated; what the machine cannot do is found at start
and reported, not met in the middle of a pod.
Does not: know Kubernetes objects, choose which pods run, or clean up what it did not make.
Upstream counterpart: containerd with its CRI plugin, runc shim and bridge CNI plugin.
"""
