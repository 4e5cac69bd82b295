"""What the mesh keeps in a cluster: definitions, webhooks, status, gateway deployments and the trust bundle."""
