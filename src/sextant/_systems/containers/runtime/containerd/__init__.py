"""containerd's gRPC API, on the runtime's socket and over the plug-ins that the CRI uses.

As in containerd, blobs and snapshots are stored once, and a namespace sees those for which it has a record. Each
service is a module with a class whose methods bear the names of the RPCs; ``server`` lists them, and ``daemon`` holds
what they share. Only ``loader`` is imported until the API is used.
"""
