"""Volume scheduling: the node constraints of a pod's claims, and binding the claims before the pod."""
