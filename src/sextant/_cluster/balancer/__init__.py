"""The API balancer: a TCP load balancer on loopback through which a machine's clients reach a healthy API server."""
