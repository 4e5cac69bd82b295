"""Cluster DNS: service and pod names of one cluster domain; everything else goes to the host's resolvers.

Promises: NXDOMAIN only for names that do not exist, an empty answer for existing names of another type; truncation over
UDP. Upstream counterpart: CoreDNS with its kubernetes plug-in (the DNS-based service discovery specification 1.1.0).
"""
