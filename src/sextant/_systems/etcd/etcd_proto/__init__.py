"""etcd's protobuf messages, and their conversion to and from the engine's request and response types.

Server, client and file readers share them.
"""
