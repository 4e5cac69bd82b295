"""The routes of the Engine API, one module for each subject. They parse, call a service and render."""
