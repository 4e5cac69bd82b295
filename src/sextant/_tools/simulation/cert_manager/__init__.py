"""``sextant test --cert-manager``: a stand-in for cert-manager, with its self-signed and CA issuers.

- ``api`` has the kinds, and the fields that are supported; ``definitions`` installs their CRDs;
- ``issuers`` and ``certificates`` are the controllers of those kinds, and ``signing`` makes keys and certificates;
- ``injector`` fills in ``caBundle``, and ``shim`` makes the Certificates of annotated Ingresses and Gateways;
- ``component`` runs them in a cluster.

A Certificate is signed in one step, without a CertificateRequest. ``requests`` refuses those that others create.
"""
