"""The client side of the OCI distribution protocol: hosts and mirrors, credentials, pulls and pushes."""
