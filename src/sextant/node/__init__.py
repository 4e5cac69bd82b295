"""The node agent: brings the pods bound to its node to what their specs say, and serves services and DNS to them.

Promises: everything is rebuilt from the API and the runtime's labels after a restart, containers do not notice one; a
pod's object is deleted only after its containers are dead and its volumes are gone; one pod that hangs delays no other
and not the lease; while the API server is away, containers are restarted all the same.
Does not: run containers itself (it calls a runtime over CRI), static pods, block volumes, eviction by memory.
Upstream counterparts: kubelet, kube-proxy in nftables mode, CoreDNS for cluster names.
"""
