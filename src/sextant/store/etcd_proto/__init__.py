"""etcd's protobuf messages, and their conversion to and from the engine's.

Server, client and file readers share them.
"""
