"""The steps from a project's folder to applied objects, which ``dev`` and ``compose`` each run in their own way."""
