"""kube-scheduler's configuration file: its schema, and the arguments of the built-in plug-ins."""
