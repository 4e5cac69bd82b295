"""The Service proxy: a model of Service ports, and the nftables rules generated from it.

Upstream counterpart: kube-proxy in nftables mode.
"""
