"""The processes of containers: the OCI runtime that makes them and the monitor that owns them."""
