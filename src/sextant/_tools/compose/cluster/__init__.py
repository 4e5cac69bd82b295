"""A command's session with the local cluster: the project's record and namespace, and the node's runtime and images.

Both backends use it. Its work is done by coroutines, which ``blocking`` lets the commands' threads call.
"""
