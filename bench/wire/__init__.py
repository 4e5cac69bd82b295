"""The transport: HTTP, gRPC and TLS."""
