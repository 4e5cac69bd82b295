"""The mesh's model: configuration objects, and the services, workloads and policies derived from them."""
