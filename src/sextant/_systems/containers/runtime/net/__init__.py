"""The pod network: a bridge, a veth pair per pod, addresses from the pod range, masquerading, host ports.

Promises: an address belongs to one pod at a time, across restarts; tearing down may be repeated.
Does not: route between nodes or implement Services.
Upstream counterpart: the CNI plugins bridge, host-local, loopback and portmap.
"""
