"""The backend of a project that runs as containers of the Docker engine. ``convergence`` creates them."""
