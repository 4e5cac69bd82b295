"""The objects that the mesh maintains in a cluster: CRDs, webhooks, status, gateways and the trust bundle."""
