"""The node agent (kubelet): runs the pods bound to its node, and provides Service routing and cluster DNS.

Promises: after a restart, state is rebuilt from the API and the runtime's labels without disturbing containers; a Pod
is deleted only after its containers have exited and its volumes are removed; a hung pod delays neither other pods nor
the node lease; containers are restarted even while the API server is unreachable. Does not: run containers itself (it
calls a CRI runtime), or support static pods or block volumes. Upstream counterparts: kubelet, kube-proxy in nftables
mode, CoreDNS for cluster names.
"""
