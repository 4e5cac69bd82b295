"""The container runtime: images, snapshots, runc, the pod monitor (shim), pod networking and the CRI.

Promises: a layer is mounted only after its digest is verified; containers survive a restart of this process, with their
logs and exit status; stop and remove are idempotent; missing host features are detected and reported at start. Does
not: know Kubernetes objects, choose which pods run, or clean up what it did not create. Upstream counterpart:
containerd with its CRI plugin, runc shim and bridge CNI plugin.
"""
