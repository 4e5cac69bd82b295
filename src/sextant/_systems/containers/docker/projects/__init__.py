"""The read-only view that a Compose service has of its own project at Docker's socket.

Each pod that asks for it has its own socket (``sockets``), so no request says whose view it wants. ``view`` follows
the project in both its forms, ``containers`` picks what is shown of it, and ``routes`` has all that is allowed.
"""
