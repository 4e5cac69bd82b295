"""What the servers and the clients of Kubernetes' API share."""
