"""The service mesh control plane, for Envoy and proxyless gRPC. Upstream counterpart: istiod.

``sources`` load objects into the ``model``, and ``validation`` rejects invalid ones. ``generate`` builds the Envoy
configuration that ``xds`` serves. ``ca`` issues workload certificates, ``inject`` adds sidecars, ``kubernetes`` writes
to the cluster, ``debug`` has the diagnostic views, and ``server`` runs it all.
"""
