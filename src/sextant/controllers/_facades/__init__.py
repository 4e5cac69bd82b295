"""The controller of the objects that describe the containers of Compose services. See ``api._facades``."""
