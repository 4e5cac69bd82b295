"""The local standard streams and terminal, connected to a command in a pod."""
