"""The ``resource_detection`` processor, which detects the environment and adds it to resource attributes."""
